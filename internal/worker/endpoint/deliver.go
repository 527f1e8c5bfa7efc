package endpoint

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"weir/internal/base/fieldpath"
	"weir/internal/failure/breaker"
	"weir/internal/record/document"
	"weir/stream"
)

const (
	// maxFailuresInRow is how many requests may fail in a row before a batch is not worth bisecting, unless the attempt is the
	// last. Bisection takes at most 13 to find one bad line.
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
// A failure may be the fault of the endpoint instead. Each line that fails by itself is therefore reported to the
// breaker.Guard in ctx, which has the entire block wait if the breaker is open.
//
// If the block must be retried, the results of its finished parts are cached, so that they are not posted again.
func (c *Client) Deliver(ctx context.Context, r *stream.Record, onResponse func(response []byte) error) error {
	return c.deliverTyped(ctx, r, func(response []byte, _ string) error { return onResponse(response) })
}

// deliverTyped is like Deliver, and also passes the Content-Type of each response.
func (c *Client) deliverTyped(ctx context.Context, r *stream.Record, onResponse func(response []byte, contentType string) error) error {
	d := deliveryAttempt{Client: c, record: r, onResponse: onResponse, isLastAttempt: r.Attempt >= c.cfg.Attempts}
	if c.NeedsNoRequest(r) {
		return nil
	}
	if isOneRequest(r) || c.cfg.NonIdempotent {
		response, err := d.post(ctx, r.Body, "")
		if err != nil {
			return err
		}
		return onResponse(response.body, response.contentType)
	}
	d.lines, d.finished = bytes.Split(r.Body, newline), c.results.remove(r.ID)
	d.journal = stream.PartsOf(ctx, r) // this record's entries in the output journal; nil if there is no journal
	d.guard, _ = breaker.GuardOf[stream.Record](ctx)
	err := d.guard.ProbeBlock(ctx, r, func(line int, _ []byte) error { return d.postAhead(ctx, line-1) })
	if err == nil {
		err = d.postParts(ctx)
	}
	if err != nil && !stream.IsPoison(err) {
		d.finished.dropFailures()
		c.results.put(r.ID, d.finished)
	}
	return err
}

// NeedsNoRequest reports whether a record is a blank line, which has no fields for the URL.
func (c *Client) NeedsNoRequest(r *stream.Record) bool {
	return c.url.HasFields() && !r.IsFile() && fieldpath.IsBlank(r.Body)
}

// isOneRequest reports whether a record must be sent as a single request, because it cannot be split into lines.
func isOneRequest(r *stream.Record) bool {
	return r.IsIndivisible() || !bytes.Contains(r.Body, newline)
}

// deliverBatch posts a record that the caller has assembled from the given number of lines, and returns the response
// body. The caller bisects a failed batch itself, unless IsOutage says that this would be useless.
func (c *Client) deliverBatch(ctx context.Context, r *stream.Record, lines int) ([]byte, error) {
	d := deliveryAttempt{Client: c, record: r}
	response, err := d.post(ctx, r.Body, "")
	class, _ := breaker.Classify(err)
	if err != nil && lines > 1 && class == breaker.Failed && r.Attempt < c.cfg.Attempts && c.gate.failuresInRow() > maxFailuresInRow {
		err = outageError(err.Error())
	}
	return response.body, err
}

// An outageError is the failure of a batch at an endpoint that has failed many requests in a row. Each line uses an attempt,
// and is then sent alone, when the role's breaker allows it.
type outageError string

func (e outageError) Error() string { return string(e) }

// IsOutage reports whether an error of deliverBatch is more likely the endpoint's fault than that of any line.
func IsOutage(err error) bool {
	_, ok := errors.AsType[outageError](err)
	return ok
}

// A deliveryAttempt is one attempt to deliver one record. It may involve many requests.
type deliveryAttempt struct {
	*Client
	record        *stream.Record
	onResponse    func(response []byte, contentType string) error
	isLastAttempt bool
	lines         [][]byte
	finished      *blockResults // the parts that need not be posted again
	requestCount  int
	hasFailedLine bool

	journal *stream.Parts // stores responses so that they survive a restart of this process
	guard   breaker.Guard[stream.Record]
}

// post sends one request. part identifies the range of lines in body, and is "" for the entire record. The role's rate
// limit has already charged the record for its first request; later ones wait for the limiter.
func (d *deliveryAttempt) post(ctx context.Context, body []byte, part string) (typedResponse, error) {
	u, err := d.url.Expand(body)
	if err != nil {
		return typedResponse{}, stream.Poison(err)
	}
	if d.requestCount++; d.requestCount > 1 {
		if err := stream.Pace(ctx, 1); err != nil { // Wait until the rate limit allows one more request.
			return typedResponse{}, err
		}
	}
	admitted, err := d.gate.admit(ctx, d.record, part)
	if err != nil {
		return typedResponse{}, err
	}
	isRetry := admitted.previous.needsNewConnection || d.record.Attempt > 1 && d.requestCount == 1
	req := &Request{Record: d.record, Part: part, body: body, url: u, isRetry: isRetry}
	response, err := d.cfg.Post(ctx, req)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	err = admitted.limitPause(err)
	// With a single attempt, a request that the endpoint may have processed is not sent again.
	if wasQueued := d.gate.finish(admitted, err, d.cfg.Timeout); wasQueued && d.cfg.Attempts > 1 {
		err = stream.Retry(0, fmt.Errorf("%w, so fewer requests are sent at a time than capacity allows", err))
	}
	if err != nil {
		return typedResponse{}, fmt.Errorf("%s: %w", d.name, err)
	}
	return typedResponse{response, req.ResponseType}, nil
}

// isBrieflyThrottled reports whether a request has hit a rate limit that the client will wait out before its next request.
func isBrieflyThrottled(err error) bool {
	retryAfter, _ := stream.RetryAfter(err)
	_, pause := breaker.Classify(err)
	return isRateLimit(err) && retryAfter == pause && pause <= maxGateWait
}

// partName identifies the lines of a block in the range [lo, hi).
func partName(lo, hi int) string { return fmt.Sprintf("-%d-%d", lo, hi-1) }

// errSplit makes a bisection split a part without posting it.
var errSplit = stream.Poison(errors.New("a line of this part has already been accepted"))

// postAhead posts a line out of order, as the probe of an open breaker, and keeps its response for the block's retry.
func (d *deliveryAttempt) postAhead(ctx context.Context, index int) error {
	res, isKnown := d.knownResult(index, index+1)
	if !isKnown {
		res = d.postNewPart(ctx, index, index+1)
	}
	if res.err == nil {
		d.finished.postedAhead = append(d.finished.postedAhead, index)
	}
	return res.err
}

// partKey returns the Request.Part for the lines in the range [lo, hi).
func (d *deliveryAttempt) partKey(lo, hi int) string {
	if hi-lo == len(d.lines) {
		return ""
	}
	return partName(lo, hi)
}

// knownResult returns the result of the lines in the range [lo, hi), if the cache or the journal has one.
func (d *deliveryAttempt) knownResult(lo, hi int) (res partResult, isKnown bool) {
	if res, isKnown = d.finished.byPart[d.partKey(lo, hi)]; isKnown {
		if res.countedAsRepeated {
			d.record.Calls.Reuse() // Correct the call statistics: this request is not repeated after all.
		}
		return res, true
	}
	if outs, found := d.journal.Find(lo, hi-lo); found && len(outs) == 1 {
		return partResult{response: typedResponse{outs[0].Body, document.ContentType(outs[0].Header)}}, true
	}
	return res, false
}

// postPart returns the response to the lines in the range [lo, hi), which it posts unless their result is known. A
// stream.Poison error means that the range must be split, or that its only line is a dead letter.
func (d *deliveryAttempt) postPart(ctx context.Context, lo, hi int) (typedResponse, error) {
	if res, isKnown := d.knownResult(lo, hi); isKnown {
		return res.response, res.err
	}
	if slices.ContainsFunc(d.finished.postedAhead, func(index int) bool { return lo <= index && index < hi }) {
		return typedResponse{}, errSplit
	}
	res := d.postNewPart(ctx, lo, hi)
	if class, _ := breaker.Classify(res.err); res.err != nil && res.isLine && (class == breaker.Failed || class == breaker.Bad) {
		d.hasFailedLine = true
		return typedResponse{}, cmp.Or(d.guard.LineFailed(d.record, lo+1, d.lines[lo], res.err), res.err)
	}
	return res.response, res.err
}

// postNewPart posts the lines in the range [lo, hi), and stores the result.
func (d *deliveryAttempt) postNewPart(ctx context.Context, lo, hi int) partResult {
	part, body := d.partKey(lo, hi), bytes.Join(d.lines[lo:hi], newline)
	res := partResult{isLine: hi-lo == 1}
	res.response, res.err = d.post(ctx, body, part)
	// A retry of the block would post its failed lines again, and might never get past them within the rate limit.
	for try := 1; try < maxThrottledPartTries && d.hasFailedLine && isBrieflyThrottled(res.err); try++ {
		if d.guard.CallFailed(d.record, res.err).Action != breaker.Proceed {
			break
		}
		res.response, res.err = d.post(ctx, body, part)
	}
	// Several lines with a status such as 413 may pass in smaller parts, so they are split without waiting for the last attempt.
	isFinal := d.isLastAttempt || !res.isLine && statusOf(res.err)/100 == 4
	switch class, _ := breaker.Classify(res.err); {
	case errors.Is(res.err, ErrSeeOther):
		d.rejectLines(lo, hi, res.err)
	case res.err == nil && part != "": // The inlet reports and journals the result of a complete record.
		d.guard.Succeeded(d.record)
		d.journal.Add(lo, hi-lo, []stream.Out{{Body: res.response.body, Header: res.response.journalHeader()}})
	case res.err != nil && class == breaker.Failed && isFinal && ctx.Err() == nil:
		res.err = breaker.Mark(stream.Poison(res.err), class)
	}
	// The role's statistics (record.Calls) count the calls that are made more than once. Without a journal, this response
	// survives only in this client's cache, so a retry of the block will count the request as repeated.
	res.countedAsRepeated = d.url.HasFields() && res.err == nil && d.journal == nil && !d.record.Calls.Redelivered()
	d.finished.add(part, res)
	return res
}

// postParts posts the whole block, and bisects it as far as needed for the endpoint to accept the parts.
func (d *deliveryAttempt) postParts(ctx context.Context) error {
	if d.url.HasFields() {
		return d.postEachLine(ctx)
	}
	var rejected rejectedLines
	// Sift calls the function for a range of lines, at first for all of them. It bisects each range that is rejected, and
	// collects the bad lines in rejected. Its arguments 0 and nil mean that the lines start the block and are untried.
	err := rejected.Sift(d.lines, 0, nil, func(lo, hi int) error {
		response, err := d.postPart(ctx, lo, hi)
		if err != nil {
			return err
		}
		return d.onResponse(response.body, response.contentType)
	})
	if err != nil {
		return err
	}
	return rejected.Err()
}

// postEachLine sends one request per line. A line that must be retried does not keep later lines from being posted,
// unless the endpoint is ordered or the error affects all requests.
func (d *deliveryAttempt) postEachLine(ctx context.Context) error {
	var rejected rejectedLines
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
			return d.onResponse(response.body, response.contentType)
		})
		affectsAll := stream.ExitCode(err) != 0 && !stream.IsDeferred(err)
		if err != nil && (d.cfg.Ordered || ctx.Err() != nil || affectsAll) {
			return err
		}
		retryErr = cmp.Or(retryErr, err)
	}
	if retryErr != nil {
		return retryErr
	}
	return rejected.Err()
}

// A typedResponse is the body of a successful response, and its Content-Type.
type typedResponse struct {
	body        []byte
	contentType string
}

// journalHeader returns the headers with which the response is journaled. A media type has at most 255 bytes (RFC 6838).
func (r typedResponse) journalHeader() map[string]string {
	return map[string]string{"Content-Type": r.contentType[:min(len(r.contentType), 255)]}
}

// A partResult is the outcome of one request.
type partResult struct {
	response typedResponse
	err      error
	isLine   bool // the request had a single line
	// countedAsRepeated is set if a retry of the block counts this request as a repeated call in the role's statistics,
	// because the retry may run on another node. A retry that finds this result in the cache corrects the count.
	countedAsRepeated bool
}

// blockResults holds the final results of a block's parts: successes and permanent rejections.
type blockResults struct {
	byPart      map[string]partResult
	bytes       int
	postedAhead []int // the indices of the lines that were successful probes or got a 303, which no larger part may include
}

func newBlockResults() *blockResults { return &blockResults{byPart: make(map[string]partResult)} }

// add stores r if it is final, unless its response does not fit within maxResultCacheBytes. A sink has no responses, and
// relies on all its results, of which a block has at most two for each line.
func (rs *blockResults) add(part string, r partResult) {
	if size := len(r.response.body) + resultOverheadBytes; (r.err == nil || stream.IsPoison(r.err)) && (len(r.response.body) == 0 || rs.bytes+size <= maxResultCacheBytes) {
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

// dropFailures prepares the results for a retry of the block, by removing the failures that an outage may have
// caused. Once a part has succeeded, the failures of larger parts remain, because posting those again would repeat it.
func (rs *blockResults) dropFailures() {
	anySucceeded := false
	for _, r := range rs.byPart {
		anySucceeded = anySucceeded || r.err == nil
	}
	for part, r := range rs.byPart {
		if class, _ := breaker.Classify(r.err); r.err != nil && class != breaker.Bad && (r.isLine || !anySucceeded) {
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
	c.bytes -= rs.bytes
	return rs
}

func (c *resultCache) put(id stream.ID, rs *blockResults) {
	if rs.bytes == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byRecord == nil || c.bytes+rs.bytes > maxResultCacheBytes { // Evict all: some blocks were finished on other nodes.
		c.byRecord, c.bytes = make(map[stream.ID]*blockResults), 0
	}
	c.byRecord[id] = rs
	c.bytes += rs.bytes
}
