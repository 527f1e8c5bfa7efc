from bids qualify row_number() over (partition by auction, bidder order by time desc, price desc) = 1
