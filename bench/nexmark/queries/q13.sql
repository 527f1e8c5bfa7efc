select auction, bidder, price, time, value from bids join 'side.csv' on key = auction % 10000
