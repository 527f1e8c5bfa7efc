with sales as (
  select id, seller, max(price) as price, arg_min(b.time, (-price, b.time)) as time
  from auctions a join bids b on auction = id and b.time between a.time and expires
  group by all)
select seller, sum(price) over recent / count(*) over recent as mean
from sales
window recent as (partition by seller order by time, id rows 10 preceding)
