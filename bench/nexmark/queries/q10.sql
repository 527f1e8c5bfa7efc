select auction, bidder, price, time, extra, time[:10] as day, time[12:16] as minute from bids
