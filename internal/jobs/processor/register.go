package processor

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/internal/base/jsonl"
	"weir/internal/base/platform"
	"weir/internal/urltemplate"
	"weir/node/api"
	"weir/node/peers"
	"weir/topology"
)

const (
	// urlBytesMax is the longest URL of a processor, in bytes. The log has it.
	urlBytesMax = 1 << 10
	// idBytesMax is the longest ID of a processor, in bytes.
	idBytesMax = 64
	// figuresWait is how long nodes may take to say what they know of processors.
	figuresWait = time.Second
)

// registration is what POST /register takes.
type registration struct {
	Name string   `json:"name"`
	ID   string   `json:"id"`
	URL  string   `json:"url" doc:"below which the processor answers GET /meta and POST /process"`
	_    struct{} `additionalProperties:"true"` // a processor may send all of its /meta
}

// check returns an error for what cannot be a processor.
func (in registration) check() error {
	if err := topology.CheckName(in.Name); err != nil {
		return api.Invalid.Errorf("name: %v", err)
	}
	if in.ID == "" || len(in.ID) > idBytesMax {
		return api.Invalid.Errorf("id: give each processor of a name its own, of 1 to %d bytes", idBytesMax)
	}
	u, err := url.Parse(in.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" ||
		u.RawQuery != "" || u.Fragment != "" || len(in.URL) > urlBytesMax {
		return api.Invalid.Errorf("url: write the address of the processor as http://HOST:PORT")
	}
	if u.User != nil {
		return api.Invalid.Errorf("url: leave out the user and password, since every node keeps the URL in its log")
	}
	return nil
}

// register asks a processor who it is, and notes it in the log.
func (ps *Processors) register(ctx context.Context, r *struct{ Body registration }) (*api.Answer[registration], error) {
	in := r.Body
	in.URL = strings.TrimRight(in.URL, "/")
	if err := in.check(); err != nil {
		return nil, err
	}
	m, err := ps.metaOf(ctx, in.URL)
	switch {
	case err != nil:
		return nil, api.NoAnswer.Errorf("processor %s does not answer: %v", in.Name, err)
	case m.Name != in.Name || m.ID != in.ID:
		return nil, api.Errorf(http.StatusConflict, 65, "%s/meta says that it is %.64q with the id %.64q, not %q with the id %q",
			in.URL, m.Name, m.ID, in.Name, in.ID)
	}
	p := consensus.Processor{Name: in.Name, ID: in.ID, URL: in.URL, Node: ps.cfg.Self, SinceMS: time.Now().UnixMilli()}
	err = ps.proposer.Propose(ctx, consensus.Register(p), func(s *consensus.State) bool {
		return slices.ContainsFunc(s.Processors, func(other consensus.Processor) bool {
			return other.Compare(p) == 0 && other.URL == p.URL && other.AwayMS == 0
		})
	})
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.of(keyOf(p)).usage = jsonl.FixUnicode(m.Usage)
	return api.Reply(in, err)
}

type processorName struct {
	Name string `path:"name"`
	ID   string `path:"id"`
}

// unregister takes a processor out. Other processors get its items.
func (ps *Processors) unregister(ctx context.Context, in *processorName) (*struct{}, error) {
	gone := func(s *consensus.State) bool {
		return !slices.ContainsFunc(s.Processors, func(p consensus.Processor) bool { return keyOf(p) == key{in.Name, in.ID} })
	}
	if gone(ps.cfg.Log.State()) {
		return nil, api.NotFound.Errorf("there is no processor %.64q with the id %.64q: GET /meta lists them", in.Name, in.ID)
	}
	return nil, ps.proposer.Propose(ctx, consensus.Unregister(in.Name, in.ID), gone)
}

// shown is what GET /meta says of a processor.
type shown struct {
	Name      string          `json:"name"`
	ID        string          `json:"id"`
	URL       string          `json:"url"` // a path is /***
	Available bool            `json:"available"`
	Connected time.Time       `json:"connected_on"`
	Usage     json.RawMessage `json:"usage"` // as the processor says
	Items     uint64          `json:"items_processed"`
	AverageMS float64         `json:"average_ms"` // of an item
}

// usage is what this process has used.
type usage struct {
	CPUSeconds float64 `json:"cpu_seconds"`
	RSSMax     int64   `json:"rss_max_bytes"`
}

// manager is the answer to GET /meta.
type manager struct {
	Name       string          `json:"name"`
	ID         topology.NodeID `json:"id"`
	Usage      usage           `json:"usage"`
	Processors []shown         `json:"processors"`
}

// meta shows the usage of this node, and all processors.
func (ps *Processors) meta(ctx context.Context, _ *struct{}) (*api.Answer[manager], error) {
	nodes, _ := peers.AskAll[[]figure](ctx, ps.cfg.Peers, ps.cfg.Peers.Roster(), "processor/figures", struct{}{}, figuresWait)
	list := []shown{}
	for _, p := range ps.cfg.Log.State().Processors {
		one := shown{Name: p.Name, ID: p.ID, URL: urltemplate.Redact(p.URL), Available: p.AwayMS == 0, Connected: time.UnixMilli(p.SinceMS).UTC()}
		var took time.Duration
		for node, all := range nodes {
			for _, f := range all {
				if f.Name != p.Name || f.ID != p.ID {
					continue
				}
				one.Items += f.Items
				took += f.Took
				if f.Usage != nil && (node == p.Node || one.Usage == nil) { // p.Node has the newest
					one.Usage = f.Usage
				}
			}
		}
		one.AverageMS = float64(took.Microseconds()) / 1000 / float64(max(one.Items, 1))
		list = append(list, one)
	}
	used := usage{platform.CPUTime().Seconds(), platform.PeakResidentBytes()}
	return api.Reply(manager{"weir", ps.cfg.Self, used, list}, nil)
}

// figure is what one node knows of a processor.
type figure struct {
	Name  string          `json:"name"`
	ID    string          `json:"id"`
	Usage json.RawMessage `json:"usage,omitempty"`
	Items uint64          `json:"items"`
	Took  time.Duration   `json:"took"`
}

// ownFigures returns what this node knows.
func (ps *Processors) ownFigures(context.Context, struct{}) (all []figure, err error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for k, f := range ps.figures {
		all = append(all, figure{k.name, k.id, f.usage, f.items, f.took})
	}
	return all, nil
}
