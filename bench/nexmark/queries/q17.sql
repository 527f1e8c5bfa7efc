select auction, time[:10] as day,
  count(*) as bids,
  count(*) filter (price < 10000) as low_bids,
  count(*) filter (price >= 10000 and price < 1000000) as middle_bids,
  count(*) filter (price >= 1000000) as high_bids,
  min(price) as lowest,
  max(price) as highest,
  sum(price) / count(*) as mean,
  sum(price)::bigint as total
from bids
group by all
