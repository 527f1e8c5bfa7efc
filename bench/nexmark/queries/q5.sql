with panes as (select auction, millis(time) // 2000 as pane, count(*) as n from bids group by all),
counts as (select auction, pane - back as pane, sum(n)::bigint as n from panes, range(5) r(back) group by 1, 2)
select rfc3339(pane * 2000) as window_start, auction, n as bids
from counts
qualify n = max(n) over (partition by pane)
