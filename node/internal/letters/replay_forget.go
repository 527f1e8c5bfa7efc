package letters

import (
	"context"
	"strings"

	"weir/internal/record/brokermsg"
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
	for name, value := range l.Record.Header {
		if role, namesEntry := strings.CutPrefix(name, brokermsg.HeaderResponsePrefix); namesEntry {
			ls.forgetResponse(ctx, l.Pipeline, role, value)
		}
	}
}

// forgetResponse deletes the cached response that the value of a header names, if it names one.
func (ls *Letters) forgetResponse(ctx context.Context, pipeline, role, headerValue string) {
	entry, ok := responsecache.ParseEntry(headerValue)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if err := ls.ResponseCache.ForgetEntry(ctx, pipeline, entry); err != nil {
		ls.Log.Warn("cannot delete the stored response for a dead letter", "pipeline", pipeline, "role", role, "err", err)
	}
}
