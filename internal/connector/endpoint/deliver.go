package endpoint

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/breaker"
	"weir/internal/connector"
	"weir/internal/urltemplate"
	"weir/node/post"
	"weir/stream"
)

const (
	// maxFailuresInRow is how many requests may fail in a row before further lines of a batch or a block are not worth
	// trying, unless the attempt is the last. Bisection takes at most 13 to find one bad line.
	maxFailuresInRow = 32
	// maxThrottledPartTries is how often a part is posted in a row if the endpoint limits the rate. The growing gaps between
	// the tries add up to more than a minute.
	maxThrottledPartTries = 32
	// maxResultCacheBytes limits the results that a client caches for partly delivered blocks. Evicting them costs
	// repeated requests.
	maxResultCacheBytes = 32 << 20
	// resultOverheadBytes is the memory charged for a cached result, in addition to its response.
	resultOverheadBytes = 512
)

var newline = []byte{'\n'}

// Deliver sends a record to the endpoint, and calls onResponse with each response body in order. onResponse must not
// modify the body.
//
// One bad line should not make a whole block of lines a dead letter. A rejected block is therefore bisected: its halves
// are posted separately, down to the lines that are rejected on their own, and those are returned as a
// stream.PoisonLines error. If the URL has placeholders for record fields, each line is a separate request.
//
// A failure may be the fault of the endpoint instead. Each rejected line is therefore reported to the breaker.Guard in ctx,
// which has the entire block retried if it suspects an outage.
//
// If the block must be retried, the results of its finished parts are cached, so that they are not posted again.
func (c *Client) Deliver(ctx context.Context, r *stream.Record, onResponse func(response []byte) error) error {
	return c.deliver(ctx, r, onResponse, nil)
}

// deliver implements Deliver. For a sink, sink takes the place of the breaker.Guard.
func (c *Client) deliver(ctx context.Context, r *stream.Record, onResponse func([]byte) error, sink *sinkBlock) error {
	d := deliveryAttempt{Client: c, record: r, onResponse: onResponse, sink: sink, isLastAttempt: r.Attempt >= c.cfg.Attempts}
	if c.needsNoRequest(r) {
		return nil
	}
	if isOneRequest(c.url, r) {
		response, err := d.post(ctx, r.Body, "")
		if err != nil {
			return err
		}
		return onResponse(response)
	}
	d.lines, d.finished = bytes.Split(r.Body, newline), c.results.remove(r.ID)
	d.journal = stream.PartsOf(ctx, r) // this record's entries in the output journal; nil if there is no journal
	d.guard, _ = breaker.GuardOf[stream.Record](ctx)
	var err error
	if sink != nil {
		sink.deliveryAttempt = &d
		err = sink.deliver(ctx)
	} else if err = d.postParts(ctx); stream.IsPoison(err) {
		last := d.finished.byPart[partName(len(d.lines)-1, len(d.lines))]
		err = cmp.Or(d.guard.Confirm(ctx, r, err, last.err != nil), breaker.Mark(err, breaker.Final))
	}
	if err != nil && !stream.IsPoison(err) {
		d.finished.dropUnprovenFailures()
		c.results.put(r.ID, d.finished)
	}
	return err
}

// needsNoRequest reports whether a record is a blank line, which has no fields for the URL.
func (c *Client) needsNoRequest(r *stream.Record) bool {
	return c.url.HasFields() && !r.IsFile() && fieldpath.IsBlank(r.Body)
}

// isOneRequest reports whether a record must be sent as a single request, because it cannot be split into lines.
func isOneRequest(url *urltemplate.Template, r *stream.Record) bool {
	return r.IsFile() || !bytes.Contains(r.Body, newline) || url.HasFields() && urltemplate.IsMultilineDocument(r.Body)
}

// RejectFunc returns the validation that needs no request: it rejects lines that lack a field used in the URL.
func RejectFunc(url string) connector.RejectFunc {
	t, err := urltemplate.Parse(url)
	if err != nil || !t.HasFields() { // An error here means that the URL has an unresolved variable.
		return nil
	}
	return func(r *stream.Record) stream.FailedLines {
		check := func(body []byte) (err error) {
			if r.IsFile() || !fieldpath.IsBlank(body) {
				_, err = t.Expand(body)
			}
			return err
		}
		if isOneRequest(t, r) {
			return connector.RejectWholeRecord(func(r *stream.Record) error { return check(r.Body) })(r)
		}
		return connector.RejectLines(r, check)
	}
}

// DeliverBatch posts a record that the caller has assembled from the given number of lines, and returns the response
// body. The caller bisects a failed batch itself, unless IsOutage says that this would be useless.
func (c *Client) DeliverBatch(ctx context.Context, r *stream.Record, lines int) ([]byte, error) {
	d := deliveryAttempt{Client: c, record: r}
	response, err := d.post(ctx, r.Body, "")
	class, _ := breaker.Classify(err)
	if err != nil && lines > 1 && class <= breaker.Unavailable && r.Attempt < c.cfg.Attempts && c.gate.failuresInRow() > maxFailuresInRow {
		err = outageError(err.Error())
	}
	return response, err
}

// An outageError is the failure of a batch at an endpoint that has failed many requests in a row. Each line uses an attempt,
// and is then sent alone, when the role's breaker allows it.
type outageError string

func (e outageError) Error() string { return string(e) }

// IsOutage reports whether an error of DeliverBatch is more likely the endpoint's fault than that of any line.
func IsOutage(err error) bool {
	_, ok := errors.AsType[outageError](err)
	return ok
}

// A deliveryAttempt is one attempt to deliver one record. It may involve many requests.
type deliveryAttempt struct {
	*Client
	record        *stream.Record
	onResponse    func([]byte) error
	isLastAttempt bool
	lines         [][]byte
	finished      *blockResults // the parts that need not be posted again
	requestCount  int
	failedLines   []string // the single-line parts that have failed since the last success

	journal *stream.Parts // stores responses so that they survive a restart of this process
	guard   breaker.Guard[stream.Record]
	sink    *sinkBlock // nil in a role
}

// post sends one request. part identifies the range of lines in body, and is "" for the entire record. The role's rate
// limit has already charged the record for its first request; later ones wait for the limiter.
func (d *deliveryAttempt) post(ctx context.Context, body []byte, part string) ([]byte, error) {
	u, err := d.url.Expand(body)
	if err != nil {
		return nil, stream.Poison(err)
	}
	if d.requestCount++; d.requestCount > 1 {
		if err := stream.Pace(ctx, 1); err != nil { // Wait until the rate limit allows one more request.
			return nil, err
		}
	}
	admitted, err := d.gate.admit(ctx, requestKey{d.record.ID, part})
	if err != nil {
		return nil, err
	}
	isRetry := admitted.hasFailed || d.record.Attempt > 1 && d.requestCount == 1
	response, err := d.cfg.Post(ctx, &Request{Record: d.record, Part: part, body: body, url: u, isRetry: isRetry})
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	// With a single attempt, a request that the endpoint may have processed is not sent again.
	if wasQueued := d.gate.finish(admitted, err, d.cfg.Timeout); wasQueued && d.cfg.Attempts > 1 {
		err = stream.Retry(0, fmt.Errorf("%w, so fewer requests are sent at a time than capacity allows", err))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d.name, err)
	}
	d.conflicts.recordSuccess(admitted.startedAt)
	return response, nil
}

// isBrieflyThrottled reports whether a request has hit a rate limit that the requestGate will wait out.
func isBrieflyThrottled(err error) bool {
	class, pause := breaker.Classify(err)
	return class == breaker.Throttled && pause <= maxGateWait
}

// partName identifies the lines of a block in the range [lo, hi).
func partName(lo, hi int) string { return fmt.Sprintf("-%d-%d", lo, hi-1) }

// postPart posts the lines in the range [lo, hi), unless the cache or the journal already has their result.
func (d *deliveryAttempt) postPart(ctx context.Context, lo, hi int) ([]byte, error) {
	part := partName(lo, hi)
	if hi-lo == len(d.lines) {
		part = ""
	}
	res, cached := d.finished.byPart[part]
	if cached {
		if res.countedAsRepeated {
			d.record.Calls.Reuse() // Correct the call statistics: this request is not repeated after all.
		}
		return res.response, res.err
	}
	if outs, found := d.journal.Find(lo, hi-lo); found && len(outs) == 1 {
		return outs[0].Body, nil
	}
	if hi-lo > 1 && hi > len(d.lines)-d.finished.postedAhead {
		return nil, errSplit
	}
	body, startedAt := bytes.Join(d.lines[lo:hi], newline), time.Now()
	res.response, res.err = d.post(ctx, body, part)
	// A retry of the block would post its failed lines again, and might never get past them within the rate limit.
	for try := 1; try < maxThrottledPartTries && len(d.failedLines) > 0 && isBrieflyThrottled(res.err); try++ {
		res.response, res.err = d.post(ctx, body, part)
	}
	class, _ := breaker.Classify(res.err)
	wasSuspect := d.finished.suspects[part]
	if res.err != nil && class <= breaker.Unavailable && hi-lo == 1 {
		d.failedLines = append(d.failedLines, part)
	}
	switch {
	case res.err == nil && part != "":
		d.markSuspects()
		d.guard.Passed(d.record, body, startedAt)
	case res.err != nil && class <= breaker.Unavailable && d.isLastAttempt: // No retry will follow, so look for the bad lines.
		res.err = breaker.Mark(stream.Poison(res.err), class)
	}
	if res.isLine = hi-lo == 1; res.isLine && stream.IsPoison(res.err) && !wasSuspect {
		if err := d.guard.LineFailed(ctx, d.record, body, res.err); err != nil {
			return nil, err
		}
	}
	// The role's statistics (record.Calls) count the calls that are made more than once. Without a journal, this response
	// survives only in this client's cache, so a retry of the block will count the request as repeated.
	res.countedAsRepeated = d.url.HasFields() && res.err == nil && d.journal == nil && !d.record.Calls.Redelivered()
	d.finished.add(part, res)
	if res.err == nil && part != "" { // The inlet journals the result of a complete record.
		d.journal.Add(lo, hi-lo, []stream.Out{{Body: res.response}})
	}
	switch {
	case d.sink == nil || part == "":
	case res.err == nil:
		d.sink.recordSuccess(lo, hi, startedAt)
	case res.isLine && (class <= breaker.Unavailable || stream.IsPoison(res.err)):
		return nil, cmp.Or(d.sink.recordFailure(ctx, lo, res.err), res.err)
	}
	return res.response, res.err
}

// markSuspects records that a request has succeeded after the failed lines, unless these are so many that they suggest an
// outage. On the block's last attempt the good lines are cached, and can no longer give that evidence.
func (d *deliveryAttempt) markSuspects() {
	if len(d.failedLines) <= breaker.MaxIsolatedFailures {
		for _, part := range d.failedLines {
			d.finished.suspects[part] = true
		}
	}
	d.failedLines = nil
}

// postParts posts the whole block, and bisects it as far as needed for the endpoint to accept the parts.
func (d *deliveryAttempt) postParts(ctx context.Context) error {
	if d.url.HasFields() {
		return d.postEachLine(ctx)
	}
	var rejected post.Refused
	// Sift calls the function for a range of lines, at first for all of them. It bisects each range that is rejected, and
	// collects the bad lines in rejected. Its arguments 0 and nil mean that the lines start the block and are untried.
	err := rejected.Sift(d.lines, 0, nil, func(lo, hi int) error {
		response, err := d.postPart(ctx, lo, hi)
		if err != nil {
			return err
		}
		return d.onResponse(response)
	})
	return cmp.Or(err, rejected.Err())
}

// postEachLine sends one request per line. A line that must be retried does not keep later lines from being posted,
// unless the endpoint is ordered or the error affects all requests.
func (d *deliveryAttempt) postEachLine(ctx context.Context) error {
	var rejected post.Refused
	var retryErr error
	for i := range d.lines {
		if fieldpath.IsBlank(d.lines[i]) {
			continue
		}
		// With a single line, Sift only adds the line to rejected if the endpoint rejects it.
		err := rejected.Sift(d.lines[i:i+1], i, nil, func(int, int) error {
			response, err := d.postPart(ctx, i, i+1)
			if err != nil || retryErr != nil {
				return err
			}
			return d.onResponse(response)
		})
		affectsAll := stream.ExitCode(err) != 0 && !stream.IsDeferred(err) || d.gate.failuresInRow() > maxFailuresInRow
		if err != nil && (d.cfg.Ordered || ctx.Err() != nil || affectsAll) {
			return err
		}
		retryErr = cmp.Or(retryErr, err)
	}
	return cmp.Or(retryErr, rejected.Err())
}

// A partResult is the outcome of one request.
type partResult struct {
	response []byte
	err      error
	isLine   bool // the request had a single line
	// countedAsRepeated is set if a retry of the block counts this request as a repeated call in the role's statistics,
	// because the retry may run on another node. A retry that finds this result in the cache corrects the count.
	countedAsRepeated bool
}

// blockResults holds the final results of a block's parts: successes and permanent rejections.
type blockResults struct {
	byPart   map[string]partResult
	suspects map[string]bool // the single-line parts that have failed before a later one succeeded
	bytes    int

	// Only a sinkBlock sets the remaining fields.
	failedAt      map[int]time.Time // by line, for the failures that an outage may have caused
	acceptedBelow int               // the end of the furthest part that the bisection has delivered
	postedAhead   int               // Each of this many last lines is posted alone, because some are already delivered.
}

func newBlockResults() *blockResults {
	return &blockResults{byPart: make(map[string]partResult), suspects: make(map[string]bool), failedAt: make(map[int]time.Time)}
}

// size returns the memory that the results are charged in a resultCache.
func (rs *blockResults) size() int { return rs.bytes + len(rs.failedAt)*resultOverheadBytes }

// add stores r if it is final, unless its response does not fit within maxResultCacheBytes. A sink has no responses, and
// relies on all its results, of which a block has at most two for each line.
func (rs *blockResults) add(part string, r partResult) {
	if size := len(r.response) + resultOverheadBytes; (r.err == nil || stream.IsPoison(r.err)) && (len(r.response) == 0 || rs.bytes+size <= maxResultCacheBytes) {
		rs.byPart[part] = r
		rs.bytes += size
	}
}

// remove deletes the result of a part that has failed.
func (rs *blockResults) remove(part string) {
	if _, cached := rs.byPart[part]; cached {
		delete(rs.byPart, part)
		rs.bytes -= resultOverheadBytes
	}
}

// dropUnprovenFailures prepares the results for a retry of the block, by removing the failures that an outage may have
// caused. Once a part has succeeded, the failures of larger parts remain, because posting those again would repeat it.
func (rs *blockResults) dropUnprovenFailures() {
	anySucceeded := false
	for _, r := range rs.byPart {
		anySucceeded = anySucceeded || r.err == nil
	}
	for part, r := range rs.byPart {
		if class, _ := breaker.Classify(r.err); r.err != nil && class != breaker.Final && (r.isLine || !anySucceeded) {
			rs.remove(part)
		}
	}
}

// A resultCache holds the results of partly delivered blocks until they are retried.
type resultCache struct {
	mu       sync.Mutex
	byRecord map[stream.ID]*blockResults // protected by mu
	bytes    int                         // protected by mu
}

// remove deletes the results of a block from the cache and returns them. They are empty if none were cached.
func (c *resultCache) remove(id stream.ID) *blockResults {
	c.mu.Lock()
	defer c.mu.Unlock()
	rs := c.byRecord[id]
	if rs == nil {
		return newBlockResults()
	}
	delete(c.byRecord, id)
	c.bytes -= rs.size()
	return rs
}

func (c *resultCache) put(id stream.ID, rs *blockResults) {
	if rs.size() == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byRecord == nil || c.bytes+rs.size() > maxResultCacheBytes { // Evict all: some blocks were finished on other nodes.
		c.byRecord, c.bytes = make(map[stream.ID]*blockResults), 0
	}
	c.byRecord[id] = rs
	c.bytes += rs.size()
}
