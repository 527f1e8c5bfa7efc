package redis

import (
	"context"
	"fmt"

	"github.com/redis/rueidis"

	"weir/stream"
)

// Lag implements stream.LagTap. It counts the entries of the Redis stream that come after the acked position, and
// returns that number in Lag.Behind. Each call uses a connection of its own, so none stays open while nobody requests
// the lag.
func (t *redisTap) Lag(ctx context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	type infoResult struct {
		info map[string]rueidis.RedisMessage
		err  error
	}
	resultCh := make(chan infoResult, 1) // buffered, since the result may arrive after Lag has returned
	// Connecting ignores ctx, and may block for up to tapResponseTimeout. The request therefore runs in a goroutine, so that
	// Lag can return as soon as ctx is done. Once connected, the goroutine obeys ctx too.
	go func() {
		info, err := t.fetchStreamInfo(ctx)
		resultCh <- infoResult{info, err}
	}()
	select {
	case result := <-resultCh:
		if result.err != nil {
			return stream.Lag{}, fmt.Errorf("query %s: %w", t.name, result.err)
		}
		pos, _ := parseEntryPosition(acked) // without a position, all entries count
		return countEntriesAfter(pos, result.info), nil
	case <-ctx.Done():
		return stream.Lag{}, context.Cause(ctx)
	}
}

// fetchStreamInfo returns the response to XINFO STREAM, or nil if the stream does not exist. It follows one MOVED
// redirect of Redis Cluster.
func (t *redisTap) fetchStreamInfo(ctx context.Context) (map[string]rueidis.RedisMessage, error) {
	conn := t.connTemplate // a copy of the template, which has not connected yet
	defer conn.Close()
	for redirected := false; ; redirected = true {
		client, _, err := conn.Client()
		if err != nil {
			return nil, err
		}
		info, err := client.Do(ctx, client.B().XinfoStream().Key(t.streamCfg.Stream).Build()).AsMap()
		serverErr, isServerErr := rueidis.IsRedisErr(err)
		if !isServerErr {
			return info, err
		}
		if serverErr.Error() == "no such key" {
			return nil, nil
		}
		if _, moved := serverErr.IsMoved(); !moved || redirected {
			return nil, err
		}
		conn.HandleServerError(serverErr) // switches the connection to cluster mode
	}
}

// countEntriesAfter computes the lag at pos from the response to XINFO STREAM. Redis before version 7 does not count
// the entries that were ever added, so the lag is then known only if pos is at either end of the stream.
func countEntriesAfter(pos entryPosition, info map[string]rueidis.RedisMessage) stream.Lag {
	field := func(key string) *rueidis.RedisMessage { return new(info[key]) }
	length, _ := field("length").AsInt64()
	added, _ := field("entries-added").AsInt64()
	lastGeneratedID, _ := field("last-generated-id").ToString()
	first, _ := field("first-entry").AsXRangeEntry()
	last, _ := field("last-entry").AsXRangeEntry()
	lag := stream.Lag{Unit: stream.LagEntries}
	switch {
	// All entries are unread if there is no position, or if it precedes the first entry. The same holds if it lies beyond
	// the last ID that Redis has generated, because the stream must then have been deleted and recreated.
	case pos.entryID == "", entryIDLess(pos.entryID, first.ID), entryIDLess(lastGeneratedID, pos.entryID):
		lag.Behind = length
	case !entryIDLess(pos.entryID, last.ID): // all entries are read
	case added == 0: // Redis before version 7 does not report entries-added
		return stream.Lag{} // the lag is unknown
	default:
		// entryOrdinal is the value that entries-added had when the entry at pos was added. Keep the difference within what is
		// known: at least the last entry is unread, and at most all that the stream still holds.
		lag.Behind = min(max(added-int64(pos.entryOrdinal), 1), length)
	}
	return lag
}
