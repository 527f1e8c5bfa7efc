with timed as (select auction, price, bidder, time, extra, millis(time) // 10000 as period from bids)
select auction, price, bidder, time, extra
from timed semi join (select period, max(price) as price from timed group by all) using (period, price)
