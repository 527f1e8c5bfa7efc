with sales as (
  select id, category, max(price) as price
  from auctions a join bids b on auction = id and b.time between a.time and expires
  group by all)
select category, sum(price) / count(*) as mean from sales group by all
