select name, city, state, a.id
from people p join auctions a on seller = p.id
where category = 10 and state in ('OR', 'ID', 'CA')
