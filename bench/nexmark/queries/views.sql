-- Each query runs after these statements. DuckDB need not guess types or keep the order of rows, and parses a time only to compute with it.
set preserve_insertion_order = false;
create view events as from read_json('events.jsonl', format = 'newline_delimited', columns = {
  type: varchar, id: bigint, time: varchar, extra: varchar,
  name: varchar, email: varchar, card: varchar, city: varchar, state: varchar,
  item: varchar, description: varchar, initial: bigint, reserve: bigint, expires: varchar, seller: bigint, category: bigint,
  auction: bigint, bidder: bigint, price: bigint, channel: varchar, url: varchar});
create view people as select id, name, email, card, city, state, time, extra from events where type = 'person';
create view auctions as select id, item, description, initial, reserve, expires, seller, category, time, extra from events where type = 'auction';
create view bids as select auction, bidder, price, channel, url, time, extra from events where type = 'bid';
create macro millis(t) as epoch_ms(t::timestamp);
create macro rfc3339(ms) as rtrim(rtrim(strftime(epoch_ms(ms), '%Y-%m-%dT%H:%M:%S.%g'), '0'), '.') || 'Z';
