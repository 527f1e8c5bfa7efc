select b.*, item, description, initial, reserve, a.time as opened, expires, seller, category, a.extra as auction_extra
from bids b join auctions a on auction = id
where category = 10
