with timed as (select bidder, millis(time) as t from bids),
marked as (select *, coalesce(t - lag(t) over (partition by bidder order by t) >= 10000, true) as begins from timed),
numbered as (select *, sum(begins::int) over (partition by bidder order by t) as session from marked)
select rfc3339(min(t)) as window_start, rfc3339(max(t) + 10000) as window_end, bidder, count(*) as bids
from numbered
group by bidder, session
