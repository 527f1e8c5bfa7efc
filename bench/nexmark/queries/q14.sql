with euros as (select * replace (price * 0.908::double as price), hour(time::timestamp) as h from bids)
select auction, bidder, price,
  case when h between 8 and 18 then 'day' when h in (7, 19) then 'other' else 'night' end as part,
  time, extra, length(extra) - length(replace(extra, 'c', '')) as cs
from euros
where price > 1000000 and price < 50000000
