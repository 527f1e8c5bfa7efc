package queue

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/node/api"
)

// sortKey determines the position of a job in a listing. The key stays the same when the job changes its state, so
// pagination neither repeats nor skips a job that starts or ends between two requests.
type sortKey struct {
	acceptedMS int64  // when the cluster accepted the submission, in Unix milliseconds
	enqueueSeq uint64 // the order of arrival in the backlog (Job.Ticket); 0 for a job that was never in the backlog
	// jobNumber is the job's serial number. It is set only if enqueueSeq is 0, as for the jobs of older releases, which
	// had no backlog.
	jobNumber uint64
	pipeline  string
}

// compare orders keys, newest first.
func (a sortKey) compare(b sortKey) int {
	return cmp.Or(cmp.Compare(b.acceptedMS, a.acceptedMS), cmp.Compare(b.enqueueSeq, a.enqueueSeq), cmp.Compare(b.jobNumber, a.jobNumber),
		cmp.Compare(a.pipeline, b.pipeline))
}

// pageCursor marks the end of a page. Clients receive it as a string, and pass it back to get the next page.
type pageCursor struct {
	sortKey
	listed uint32 // number of jobs on this and all earlier pages
}

const cursorFormat = "%d.%d.%d.%d.%s"

func (c pageCursor) String() string {
	return fmt.Sprintf(cursorFormat, c.listed, c.acceptedMS, c.enqueueSeq, c.jobNumber, c.pipeline)
}

// parseCursor parses the output of pageCursor.String. The empty string yields a cursor that precedes all jobs.
func parseCursor(text string) (c pageCursor, err error) {
	if text == "" {
		return pageCursor{sortKey: sortKey{acceptedMS: math.MaxInt64, enqueueSeq: math.MaxUint64}}, nil
	}
	_, err = fmt.Sscanf(text, cursorFormat, &c.listed, &c.acceptedMS, &c.enqueueSeq, &c.jobNumber, &c.pipeline)
	if err != nil || c.String() != text {
		return pageCursor{}, api.Invalid.Errorf("%.80q is not a cursor: pass the one that the previous page gave", text)
	}
	return c, nil
}

// pageBuilder assembles one page of a job listing, with keyset pagination. It also counts the jobs of all pages by state.
//
// A job first waits in its pipeline's backlog, is then open while the pipeline processes it, and finally ends. Open and
// ended jobs are few, so the builder examines all of them. A backlog can hold millions, but is indexed in listing order,
// so the builder reads only one page's worth from it, unless the query searches by ID.
type pageBuilder struct {
	query   api.PickJobs // the filters, the cursor and the page size
	after   pageCursor
	exactID string         // the searched ID, without a pipeline prefix
	rows    []jobRow       // candidates; may exceed the page size
	counts  map[string]int // by state
}

// jobRow is a candidate for a page.
type jobRow struct {
	sortKey
	job         *state.Job
	activeRoles []api.JobStep // roles that are processing the job
}

func newPageBuilder(query api.PickJobs) (*pageBuilder, error) {
	after, err := parseCursor(query.After)
	if err != nil {
		return nil, err
	}
	query.Limit = min(max(cmp.Or(query.Limit, defaultPageSize), 1), maxPageSize)
	return &pageBuilder{query: query, after: after, exactID: query.ID[strings.LastIndex(query.ID, "/")+1:], counts: make(map[string]int)}, nil
}

// listPage returns the page of jobs that query selects. running lists, for each job in progress, the roles that are
// processing it. Unless the query searches by ID, the cost does not depend on the length of the backlogs.
func listPage(ctx context.Context, pipelines []state.Pipeline, running map[jobKey][]api.JobStep, query api.PickJobs) (api.Jobs, error) {
	p, err := newPageBuilder(query)
	if err != nil {
		return api.Jobs{}, err
	}
	for _, pl := range pipelines {
		p.addOpenAndEnded(pl, running)
		backlog := pl.Jobs.Backlog
		if query.ID == "" {
			// A waiting job that is ready to run has the state JobAccepted. The others are scheduled for a later time.
			p.addWaiting(pl, state.JobAccepted, backlog.Ready())
			p.addWaiting(pl, state.JobScheduled, backlog.Len()-backlog.Ready())
			continue
		}
		for _, jobState := range waitingStates {
			if ctx.Err() != nil {
				return api.Jobs{}, context.Cause(ctx)
			}
			p.searchWaiting(pl, jobState)
		}
	}
	return p.build(), nil
}

// addOpenAndEnded adds the pipeline's jobs that are outside the backlog.
func (p *pageBuilder) addOpenAndEnded(pl state.Pipeline, running map[jobKey][]api.JobStep) {
	matches := newIDMatcher(pl.Name, p.query.ID)
	for _, job := range pl.Jobs.All() {
		if !matches(job.ID) {
			continue
		}
		r := jobRow{sortKey: p.keyOf(pl.Name, job), job: job}
		jobState := string(job.State)
		if roles := running[jobKey{pl.Name, job.ID}]; roles != nil && !job.Ended() {
			jobState, r.activeRoles = api.JobRunning, roles
		}
		p.counts[jobState]++
		if p.includesState(jobState) && r.compare(p.after.sortKey) > 0 {
			p.rows = append(p.rows, r)
		}
	}
}

// addWaiting adds the backlog's jobs in one state, of which there are count. It takes one more than the page size, to
// reveal whether another page follows.
func (p *pageBuilder) addWaiting(pl state.Pipeline, jobState state.JobState, count int) {
	if count == 0 {
		return
	}
	p.counts[string(jobState)] += count
	if !p.includesState(string(jobState)) {
		return
	}
	maxRows := len(p.rows) + p.query.Limit + 1
	for job := range pl.Jobs.Backlog.NewestIn(jobState, p.after.acceptedMS, p.after.enqueueSeq) { // the jobs in that state, newest first, from the cursor on
		p.addIfAfterCursor(pl.Name, job)
		if len(p.rows) == maxRows {
			return
		}
	}
}

// searchWaiting is the variant of addWaiting for a search by ID, which has to scan the entire backlog.
func (p *pageBuilder) searchWaiting(pl state.Pipeline, jobState state.JobState) {
	matches := newIDMatcher(pl.Name, p.query.ID)
	maxRows := len(p.rows) + p.query.Limit + 1
	for job := range pl.Jobs.Backlog.NewestIn(jobState, math.MaxInt64, math.MaxUint64) {
		if !matches(job.ID) {
			continue
		}
		p.counts[string(jobState)]++
		if p.includesState(string(jobState)) && (len(p.rows) < maxRows || job.ID == p.exactID) {
			p.addIfAfterCursor(pl.Name, job)
		}
	}
}

// addIfAfterCursor adds a waiting job, unless it belongs to an earlier page.
func (p *pageBuilder) addIfAfterCursor(pipeline string, job state.Job) {
	if key := p.keyOf(pipeline, &job); key.compare(p.after.sortKey) > 0 {
		p.rows = append(p.rows, jobRow{sortKey: key, job: new(job)})
	}
}

func (p *pageBuilder) includesState(state string) bool {
	return p.query.State == "" || p.query.State == state
}

// keyOf returns the sort key of a job. An exact match of the searched ID sorts first.
func (p *pageBuilder) keyOf(pipeline string, job *state.Job) sortKey {
	key := sortKey{acceptedMS: job.AcceptedMS, enqueueSeq: job.Ticket, pipeline: pipeline}
	if job.Ticket == 0 {
		key.jobNumber = job.Number
	}
	if job.ID == p.exactID {
		key.acceptedMS = math.MaxInt64 // so that job-1 is not buried under job-10 to job-1999
	}
	return key
}

func (p *pageBuilder) sortedRows() []jobRow {
	slices.SortFunc(p.rows, func(a, b jobRow) int { return a.compare(b.sortKey) })
	return p.rows
}

// build returns the finished page, with a cursor if more jobs follow.
func (p *pageBuilder) build() api.Jobs {
	n := min(len(p.rows), p.query.Limit)
	list := api.Jobs{Jobs: make([]api.Job, n), Counts: p.counts}
	for i, r := range p.sortedRows()[:n] {
		// The argument false omits the job's document, its result and other user data, because listing jobs requires no
		// access token. withRunning marks the job as running if any role is processing it.
		list.Jobs[i] = withRunning(toAPIJob(r.pipeline, r.job, false), r.activeRoles)
	}
	if n == len(p.rows) {
		return list
	}
	next := pageCursor{p.rows[n-1].sortKey, p.after.listed + uint32(n)}
	total := 0
	for jobState, count := range p.counts {
		if p.includesState(jobState) {
			total += count
		}
	}
	list.Next = next.String()
	// More is the number of jobs after this page. Jobs may have been removed since the earlier pages were counted, so
	// total minus listed can be too low. At least the remaining candidates follow.
	list.More = max(total-int(next.listed), len(p.rows)-n)
	return list
}

// newIDMatcher returns a function that reports whether a job ID contains text, ignoring case. A text with a slash is
// matched against PIPELINE/ID.
func newIDMatcher(pipeline, text string) func(id string) bool {
	text = strings.ToLower(text)
	if pipelineSuffix, idPrefix, hasSlash := strings.Cut(text, "/"); hasSlash {
		pipelineMatches := strings.HasSuffix(strings.ToLower(pipeline), pipelineSuffix)
		return func(id string) bool { return pipelineMatches && strings.HasPrefix(strings.ToLower(id), idPrefix) }
	}
	return func(id string) bool { return text == "" || strings.Contains(strings.ToLower(id), text) }
}
