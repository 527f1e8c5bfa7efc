select id, name, rfc3339(millis(time) // 10000 * 10000) as window_start
from people p semi join auctions a on seller = p.id and millis(a.time) // 10000 = millis(p.time) // 10000
