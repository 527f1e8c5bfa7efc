select bidder, count(*) as bids from bids group by all
