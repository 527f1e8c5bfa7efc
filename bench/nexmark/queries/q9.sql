select a.*, auction, bidder, price, b.time as bid_time, b.extra as bid_extra
from auctions a join bids b on auction = id and b.time between a.time and expires
qualify row_number() over (partition by id order by price desc, b.time, bidder) = 1
