select *, row_number() over (partition by auction order by price desc, time desc, bidder desc) as rank
from bids
qualify rank <= 10
