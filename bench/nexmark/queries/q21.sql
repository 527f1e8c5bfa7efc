select auction, bidder, price, channel,
  case lower(channel) when 'apple' then '0' when 'google' then '1' when 'facebook' then '2' when 'baidu' then '3'
    else split(split('&' || url, '&channel_id=')[2], '&')[1] end as channel_id
from bids
where channel_id is not null
