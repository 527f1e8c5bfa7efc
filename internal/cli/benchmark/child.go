package benchmark

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/platform"
	"weir/internal/cli/benchharness"
	"weir/internal/failure/exitcode"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

const (
	// copyCapacity is how many records a copying role may hold at a time. Copying a record takes less than a microsecond, so
	// the role works on batches of the maximum size, 256 records. The capacity allows for two of them.
	copyCapacity = 512
	// defaultRequestTimeout is how long a request may take beyond its own duration. The first request has to wait for the
	// cluster to come up.
	defaultRequestTimeout = 10 * time.Second
)

// childConfig tells a child process which node of the benchmark's pipeline it is, and how to join the others. The
// measured pipeline is a chain: a tap, roles that copy their input, and a sink. An optional second tap and sink, whose
// names start with "bulk", create background traffic that competes with it.
type childConfig benchharness.ChildConfig

// roleName returns the name of the role that the child runs, which is also the ID of its node. Index is the child's
// place in the chain of roles, from 0 for the tap to Hops, the number of edges, for the sink.
func (cfg childConfig) roleName() string {
	switch cfg.Index {
	case 0:
		return "tap"
	case benchharness.RelayIndex:
		return "relay"
	case cfg.Hops:
		return "sink"
	}
	return fmt.Sprintf("copy%d", cfg.Index)
}

// Serve implements `weir bench-node`, a child process of the benchmark that runs one node. It reads its configuration
// from stdin, and then handles requests from the parent until stdin is closed. Responses go to stdout as JSON.
func Serve(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
	in, out := json.NewDecoder(stdin), json.NewEncoder(stdout)
	var cfg childConfig
	if err := in.Decode(&cfg); err != nil {
		return exitcode.Errorf(exitcode.Usage, "bench-node is an internal command: use weir bench")
	}
	// The parent may only want the sample data (the corpus) that record bodies are sliced from.
	if cfg.Corpus {
		_, err := stdout.Write(generateCorpus(cfg.Data, cfg.Size))
		return err
	}
	if err := cfg.runNode(ctx, in, out); err != nil {
		_ = out.Encode(benchharness.Response{Error: err.Error()}) // The parent reports the error, unless it has exited.
	}
	return nil
}

// tapsAndSink holds the taps (sources) and the sink that the parent's requests act on.
type tapsAndSink struct {
	tap     *loadTap     // used by the first node
	bulkTap *loadTap     // used by the first node, if there is a second edge with background traffic
	sink    *latencySink // used by the last node
}

// runNode runs the child's node, and also a listener for plain QUIC and TLS streams, with which the benchmark measures
// the network without weir. It reports their addresses to the parent, and then handles requests until stdin is closed.
func (cfg childConfig) runNode(ctx context.Context, in *json.Decoder, out *json.Encoder) error {
	roles := tapsAndSink{sink: new(latencySink)}
	if cfg.Index == 0 {
		// Size is the record size on the measured edge. Bulk is that on the background edge, or 0 if there is none.
		data := generateCorpus(cfg.Data, max(cfg.Size, cfg.Bulk))
		roles.tap = newLoadTap(data, cfg.Size)
		if cfg.Bulk > 0 {
			roles.bulkTap = newLoadTap(data, cfg.Bulk)
		}
	}
	n, err := node.New(cfg.nodeConfig(roles))
	if err != nil {
		return err
	}
	raw, err := listenRaw()
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return n.Run(ctx) })
	g.Go(func() error { return raw.Run(ctx) })
	if cfg.Tunnel != nil {
		g.Go(func() error { return cfg.serveTunnel(ctx, n) })
	}
	err = out.Encode(benchharness.Response{Addr: n.Addr(), QUIC: raw.QUIC(), TLS: raw.TLS()})
	for err == nil {
		var req benchharness.Request
		if err = in.Decode(&req); err == nil {
			err = out.Encode(roles.handleRequest(ctx, req))
		}
	}
	stop(node.ErrKilled) // The other nodes are exiting too, so there is no need to drain.
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return errors.Join(err, g.Wait())
}

// serveTunnel connects the relay and the sink through the pipes of cfg.Tunnel, until ctx is done.
func (cfg childConfig) serveTunnel(ctx context.Context, n *node.Node) error {
	in, err := os.Open(cfg.Tunnel.In)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(cfg.Tunnel.Out, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { out.Close() })
	peer, seedAddr := topology.NodeID("relay"), cfg.Join
	if cfg.Index == benchharness.RelayIndex {
		peer, seedAddr = "sink", ""
	}
	n.ServeTunnel(ctx, peer, seedAddr, struct {
		io.ReadCloser
		io.Writer
	}{in, out})
	return nil
}

// nodeConfig returns the configuration of the child's node. The first node is the only voter, and defines the pipeline.
func (cfg childConfig) nodeConfig(roles tapsAndSink) node.Config {
	role := node.Role{Name: cfg.roleName()}
	switch cfg.Index {
	case 0:
		role.Tap = roles.tap
	case cfg.Hops:
		role.Sink = roles.sink
	default:
		role.Handler, role.Capacity = copyHandler(), copyCapacity
	}
	c := node.Config{
		ID: topology.NodeID(cfg.roleName()), Roles: []node.Role{role}, Secret: cfg.Secret, Listen: net.JoinHostPort(cmp.Or(cfg.Host, "127.0.0.1"), "0"),
		Pipelines: []topology.Pipeline{buildPipeline(cfg)}, Voters: 1, HTTP: api.TCP{Addr: cfg.HTTP},
	}
	switch {
	case cfg.Index == benchharness.RelayIndex:
		c.Roles = nil
	case roles.bulkTap != nil:
		c.Roles = append(c.Roles, node.Role{Name: "bulktap", Tap: roles.bulkTap})
	case cfg.Bulk > 0 && cfg.Index == cfg.Hops:
		c.Roles = append(c.Roles, node.Role{Name: "bulksink", Sink: new(latencySink)})
	}
	// All nodes but the first join that one, and get the pipeline from it.
	if cfg.Join != "" {
		c.Join, c.Pipelines, c.HTTP = []string{cfg.Join}, nil, api.TCP{}
	}
	return c
}

// buildPipeline returns the pipeline tap -> copy1 -> ... -> sink. If cfg.Bulk is set, it adds a second edge,
// bulktap -> bulksink.
func buildPipeline(cfg childConfig) topology.Pipeline {
	p := topology.Pipeline{Name: "bench", Version: 1}
	if largest := max(cfg.Size, cfg.Bulk); largest > 1<<20 { // Smaller records are measured with the default limit.
		p.RecordMax = largest
	}
	for i := range cfg.Hops + 1 {
		cfg.Index = i
		r := topology.Role{Name: cfg.roleName(), Kind: topology.KindGo}
		switch i {
		case 0:
			r.Kind = topology.KindTap
		case cfg.Hops:
			r.Kind = topology.KindSink
		}
		if i > 0 {
			p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: p.Roles[i-1].Name, To: r.Name})
		}
		p.Roles = append(p.Roles, r)
	}
	if cfg.Bulk > 0 {
		p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: "bulktap", To: "bulksink"})
		p.Roles = append(p.Roles, topology.Role{Name: "bulktap", Kind: topology.KindTap}, topology.Role{Name: "bulksink", Kind: topology.KindSink})
	}
	if compression := topology.Compression(cfg.Compress); compression != "" && compression != topology.CompressAuto {
		for _, e := range p.Graph.Edges {
			p.Compress = append(p.Compress, topology.EdgeCompress{Edge: e, Compression: compression})
		}
		slices.SortFunc(p.Compress, func(a, b topology.EdgeCompress) int { return strings.Compare(a.Edge.String(), b.Edge.String()) })
	}
	slices.SortFunc(p.Roles, func(a, b topology.Role) int { return strings.Compare(a.Name, b.Name) })
	return p
}

// handleRequest executes one request from the parent. req.Do names the operation, req.For is how long to send, and
// req.Wait is the time allowed beyond that.
func (r tapsAndSink) handleRequest(ctx context.Context, req benchharness.Request) (resp benchharness.Response) {
	ctx, cancel := context.WithTimeoutCause(ctx, req.For+cmp.Or(req.Wait, defaultRequestTimeout), errRequestTimeout)
	defer cancel()
	var err error
	switch req.Do {
	case benchharness.OpCPU:
		resp.CPU = platform.CPUTime()
	case benchharness.OpRecords:
		resp, err = r.sendRecords(ctx, req)
	case benchharness.OpProfile:
		err = setCPUProfile(req.File)
	case benchharness.OpLatencies:
		// Report percentiles of the tap-to-sink latencies, which Lags returns, since the previous such request.
		resp = benchharness.LatencyResponse(r.sink.Lags())
	case benchharness.OpQUIC:
		// measureQUIC and measureTLS send as fast as possible over a plain stream to the last node, and return the throughput.
		resp.BytesPerSecond, err = measureQUIC(ctx, req.Addr, req.For)
	case benchharness.OpTLS:
		resp.BytesPerSecond, err = measureTLS(ctx, req.Addr, req.For)
	default:
		err = fmt.Errorf("unknown order %q", req.Do)
	}
	if err != nil {
		resp.Error = err.Error()
	}
	return resp
}

// sendRecords runs the tap for the duration req.For, with one record per req.Every, or at full load if that is 0. If
// there is a background edge, its tap runs concurrently at full load. The response has the number of records sent and
// the elapsed time: in Records and Took for the measured tap, and in Bulk and BulkTook for the background tap.
func (r tapsAndSink) sendRecords(ctx context.Context, req benchharness.Request) (resp benchharness.Response, err error) {
	var g errgroup.Group
	if r.bulkTap != nil {
		g.Go(func() (err error) { // This goroutine ends with ctx at the latest.
			resp.Bulk, resp.BulkTook, err = r.bulkTap.Run(ctx, req.For, 0)
			return err
		})
	}
	resp.Records, resp.Took, err = r.tap.Run(ctx, req.For, req.Every)
	bulkErr := g.Wait()
	err = cmp.Or(err, bulkErr)
	return resp, err
}

// setCPUProfile starts a CPU profile in the file at path, or stops it if path is empty. The file stays open until the
// process exits.
func setCPUProfile(path string) error {
	if path == "" {
		pprof.StopCPUProfile()
		return nil
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return pprof.StartCPUProfile(f)
}

// errRequestTimeout reports that a request from the parent took too long.
var errRequestTimeout = errors.New("timed out: another benchmark process has exited, or the machine is too busy")
