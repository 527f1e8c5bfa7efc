select auction, bidder, price * 0.908::double as price, time, extra from bids
