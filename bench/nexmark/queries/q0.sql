select auction, bidder, price, time, extra from bids
