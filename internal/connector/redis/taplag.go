package redis

import (
	"context"
	"fmt"

	"github.com/redis/rueidis"

	"weir/stream"
)

// Lag implements stream.LagTap. It has a connection of its own for each call, so that none is open while nobody asks.
func (t *redisTap) Lag(ctx context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	type answer struct {
		info map[string]rueidis.RedisMessage
		err  error
	}
	answered := make(chan answer, 1) // length 1: it may come too late
	go func() {                      // ended by ctx, or by tapTimeout while it connects, which takes no context
		info, err := t.streamInfo(ctx)
		answered <- answer{info, err}
	}()
	select {
	case a := <-answered:
		if a.err != nil {
			return stream.Lag{}, fmt.Errorf("ask %s: %w", t.name, a.err)
		}
		at, _ := parseEntryMark(acked) // without a position, all entries are left
		return entriesAfter(at, a.info), nil
	case <-ctx.Done():
		return stream.Lag{}, context.Cause(ctx)
	}
}

// streamInfo returns the answer to XINFO STREAM; nil: there is no such stream.
func (t *redisTap) streamInfo(ctx context.Context) (map[string]rueidis.RedisMessage, error) {
	conn := t.conn
	defer conn.Close()
	for followed := false; ; followed = true {
		client, _, err := conn.Client()
		if err != nil {
			return nil, err
		}
		info, err := client.Do(ctx, client.B().XinfoStream().Key(t.in.Stream).Build()).AsMap()
		refusal, refused := rueidis.IsRedisErr(err)
		if !refused {
			return info, err
		}
		if refusal.Error() == "no such key" {
			return nil, nil
		}
		if _, moved := refusal.IsMoved(); !moved || followed {
			return nil, err
		}
		conn.HandleServerError(refusal) // the next client is one of the cluster
	}
}

// entriesAfter counts the entries of a stream after a position. Redis before 7 does not count what it ever had, so there the lag is known
// only at the two ends of the stream.
func entriesAfter(at entryMark, info map[string]rueidis.RedisMessage) stream.Lag {
	field := func(key string) *rueidis.RedisMessage { return new(info[key]) }
	length, _ := field("length").AsInt64()
	added, _ := field("entries-added").AsInt64()
	newest, _ := field("last-generated-id").ToString()
	first, _ := field("first-entry").AsXRangeEntry()
	last, _ := field("last-entry").AsXRangeEntry()
	lag := stream.Lag{Unit: stream.LagEntries}
	switch {
	case at.id == "", before(at.id, first.ID), before(newest, at.id): // the last: it is another stream of that name
		lag.Behind = length
	case !before(at.id, last.ID):
	case added == 0:
		return stream.Lag{}
	default:
		lag.Behind = min(max(added-int64(at.read), 1), length)
	}
	return lag
}
