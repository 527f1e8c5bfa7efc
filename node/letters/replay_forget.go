package letters

import (
	"context"
	"strings"

	"weir/internal/brokermsg"
	"weir/internal/responsecache"
	"weir/stream"
)

// forgetResponsesIfReplayed deletes the cached responses that a record was made from, if it is a replayed dead letter
// that has failed again. Such a response may be the cause, such as an error inside a 200, and would fail in every later
// run. A first failure deletes nothing, so that a user can fix a later role and replay without paying for new calls.
func (ls *Letters) forgetResponsesIfReplayed(ctx context.Context, l *stream.Letter) {
	if l.Part || l.Record.Header[brokermsg.HeaderDeadLetterID] == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	for name, value := range l.Record.Header {
		role, namesEntry := strings.CutPrefix(name, brokermsg.HeaderResponsePrefix)
		entry, ok := responsecache.ParseEntry(value)
		if !namesEntry || !ok {
			continue
		}
		if err := ls.Runner.ForgetResponse(ctx, l.Pipeline, entry); err != nil {
			ls.Log.Warn("the response behind a dead letter stays in the cache", "pipeline", l.Pipeline, "role", role, "err", err)
		}
	}
}
