package processor

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/base/jsonl"
	"weir/internal/base/platform"
	"weir/internal/expr/urltemplate"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

// A processor is an external HTTP worker that registers itself with the cluster. Both weir and each processor serve a
// route GET /meta. A processor's reports its name, its ID and its resource usage, and weir's lists all processors.
const (
	// maxURLBytes is the maximum length of a processor's URL, which is stored in the log.
	maxURLBytes = 1 << 10
	// maxIDBytes is the maximum length of a processor's ID.
	maxIDBytes = 64
	// statsTimeout is how long weir's GET /meta waits for the other nodes to report their statistics.
	statsTimeout = time.Second
)

// registration is the body of POST /register, with which a processor joins the cluster's registry. The registry is in
// the Raft log, so every node can call every processor.
//
// The types registration, shown, usage and manager cannot be renamed, because the OpenAPI document has their names.
type registration struct {
	Name string   `json:"name"`
	ID   string   `json:"id"`
	URL  string   `json:"url" doc:"the base URL at which the processor serves GET /meta and POST /process"`
	_    struct{} `additionalProperties:"true"` // lets a processor send its entire /meta document
}

// validate returns an error if the name, the ID or the URL is invalid.
func (in registration) validate() error {
	if err := topology.CheckName(in.Name); err != nil {
		return api.Invalid.Errorf("name: %v", err)
	}
	if in.ID == "" || len(in.ID) > maxIDBytes {
		return api.Invalid.Errorf("id: give each processor of a name its own, of 1 to %d bytes", maxIDBytes)
	}
	u, err := url.Parse(in.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" ||
		u.RawQuery != "" || u.Fragment != "" || len(in.URL) > maxURLBytes {
		return api.Invalid.Errorf("url: write the address of the processor as http://HOST:PORT")
	}
	if u.User != nil {
		return api.Invalid.Errorf("url: leave out the user and password, since every node keeps the URL in its log")
	}
	return nil
}

// register handles POST /register. It verifies that the processor is reachable and reports the same name and ID, and
// then commits it to the log.
func (ps *Processors) register(ctx context.Context, r *struct{ Body registration }) (*api.Answer[registration], error) {
	in := r.Body
	in.URL = strings.TrimRight(in.URL, "/")
	if err := in.validate(); err != nil {
		return nil, err
	}
	m, err := ps.fetchMeta(ctx, in.URL)
	switch {
	case err != nil:
		return nil, api.NoAnswer.Errorf("processor %s does not respond: %v", in.Name, err)
	case m.Name != in.Name || m.ID != in.ID:
		// 65 is the exit code for a command-line client (EX_DATAERR).
		return nil, api.Errorf(http.StatusConflict, 65, "%s/meta reports that it is %.64q with the id %.64q, not %q with the id %q",
			in.URL, m.Name, m.ID, in.Name, in.ID)
	}
	p := state.Processor{Name: in.Name, ID: in.ID, URL: in.URL, Node: ps.cfg.Self, SinceMS: time.Now().UnixMilli()}
	// Propose waits until this node's State lists the processor as reachable. AwayMS is the time at which a processor
	// became unreachable, and is 0 while it is reachable.
	err = ps.proposer.Propose(ctx, state.Register(p), func(s *state.State) bool {
		return slices.ContainsFunc(s.Processors, func(other state.Processor) bool {
			return other.Compare(p) == 0 && other.URL == p.URL && other.AwayMS == 0
		})
	})
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.statsLocked(keyOf(p)).usage = jsonl.FixUnicode(m.Usage) // remember the resource usage that the processor has just reported
	return api.Reply(in, err)
}

type unregisterRequest struct {
	Name string `path:"name"`
	ID   string `path:"id"`
}

// unregister removes a processor from the registry. Its active calls are retried on other processors.
func (ps *Processors) unregister(ctx context.Context, in *unregisterRequest) (*struct{}, error) {
	isUnregistered := func(s *state.State) bool {
		return !slices.ContainsFunc(s.Processors, func(p state.Processor) bool { return keyOf(p) == processorKey{in.Name, in.ID} })
	}
	if isUnregistered(ps.cfg.Log.State()) { // cfg.Log is the Raft log
		return nil, api.NotFound.Errorf("there is no processor %.64q with the id %.64q: GET /meta lists them", in.Name, in.ID)
	}
	return nil, ps.proposer.Propose(ctx, state.Unregister(in.Name, in.ID), isUnregistered)
}

// shown is the status of one processor, as weir's GET /meta shows it.
type shown struct {
	Name      string          `json:"name"`
	ID        string          `json:"id"`
	URL       string          `json:"url"` // with any path redacted as /***
	Available bool            `json:"available"`
	Connected time.Time       `json:"connected_on"`
	Usage     json.RawMessage `json:"usage"`           // as reported by the processor
	Items     uint64          `json:"items_processed"` // the number of successful calls
	AverageMS float64         `json:"average_ms"`      // their mean duration
}

// usage is the resource usage of this weir process.
type usage struct {
	CPUSeconds float64 `json:"cpu_seconds"`
	RSSMax     int64   `json:"rss_max_bytes"`
}

// manager is the response to weir's GET /meta. It describes this node, which manages the processors, with the same
// fields that a processor uses to describe itself, and adds the list of all processors.
type manager struct {
	Name       string          `json:"name"`
	ID         topology.NodeID `json:"id"`
	Usage      usage           `json:"usage"`
	Processors []shown         `json:"processors"`
}

// listProcessors handles weir's GET /meta. It sums each processor's statistics over all nodes that respond in time.
func (ps *Processors) listProcessors(ctx context.Context, _ *struct{}) (*api.Answer[manager], error) {
	// AskAll sends an RPC to every node, where localStats handles it. Nodes that do not respond are left out.
	reportsByNode, _ := peers.AskAll[[]statsReport](ctx, ps.cfg.Peers, ps.cfg.Peers.Roster(), "processor/figures", struct{}{}, statsTimeout)
	list := []shown{}
	for _, p := range ps.cfg.Log.State().Processors {
		entry := shown{Name: p.Name, ID: p.ID, URL: urltemplate.Redact(p.URL), Available: p.AwayMS == 0, Connected: time.UnixMilli(p.SinceMS).UTC()}
		var totalTime time.Duration
		for node, reports := range reportsByNode {
			for _, report := range reports {
				if report.Name != p.Name || report.ID != p.ID {
					continue
				}
				entry.Items += report.Items
				totalTime += report.Took
				// p.Node is the node that regularly polls the processor to check its health, so it has the newest usage report.
				if report.Usage != nil && (node == p.Node || entry.Usage == nil) {
					entry.Usage = report.Usage
				}
			}
		}
		entry.AverageMS = float64(totalTime.Microseconds()) / 1000 / float64(max(entry.Items, 1))
		list = append(list, entry)
	}
	ownUsage := usage{platform.CPUTime().Seconds(), platform.PeakResidentBytes()}
	return api.Reply(manager{"weir", ps.cfg.Self, ownUsage, list}, nil)
}

// statsReport is one node's statistics for one processor, as sent between nodes.
type statsReport struct {
	Name  string          `json:"name"`
	ID    string          `json:"id"`
	Usage json.RawMessage `json:"usage,omitempty"`
	Items uint64          `json:"items"`
	Took  time.Duration   `json:"took"`
}

// localStats returns this node's statistics for all processors.
func (ps *Processors) localStats(context.Context, struct{}) (reports []statsReport, err error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for k, s := range ps.stats {
		reports = append(reports, statsReport{k.name, k.id, s.usage, s.completedCalls, s.totalTime})
	}
	return reports, nil
}
