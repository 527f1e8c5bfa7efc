package benchmark

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/internal/cli/benchharness"
)

// childGroup is the benchmark's child processes in pipeline order: the tap (source) first, and the sink last. Each
// child handles one request at a time.
type childGroup []*childProcess

// childProcess is the parent's handle on one `weir bench-node` process.
type childProcess struct {
	role               string
	cmd                *exec.Cmd
	benchharness.Child // the pipes for requests and responses
}

// Run implements `weir bench`. It starts a cluster of child processes with the given secret, measures it, and prints
// the report. Call it on the main thread, because the children are killed when the thread that started them exits.
func Run(cfg Config, secret []byte, stdout, stderr io.Writer) error {
	report, err := runBenchmark(cfg, secret, stderr)
	if err != nil {
		return err
	}
	return report.write(stdout, cfg.JSON)
}

// runBenchmark starts the children, warms them up, and stops them at the end. In between, it repeats the same series of
// measurements, called a round, cfg.Rounds times.
func runBenchmark(cfg Config, secret []byte, stderr io.Writer) (report benchReport, err error) {
	if err := cfg.validate(); err != nil {
		return report, err
	}
	// sinkAddrs is the sink's first response, which holds the addresses at which it listens.
	children, sinkAddrs, err := startChildren(cfg, secret, stderr)
	defer func() { err = errors.Join(err, children.stop()) }()
	if err != nil {
		return report, err
	}
	// Warm up. In each request, Do is the operation, and For is how long it lasts. OpRecords sends records through the
	// pipeline, and waits for their acks.
	if _, err := children.tap().roundTrip(benchharness.Request{Do: benchharness.OpRecords, For: warmUpDuration}); err != nil {
		return report, err
	}
	var samples roundSamples
	for range cfg.Rounds {
		if err := children.measureRound(&samples, sinkAddrs); err != nil {
			return report, err
		}
	}
	latencies, err := children.sink().roundTrip(benchharness.Request{Do: benchharness.OpLatencies})
	report = samples.summarize(cfg)
	// Round the percentiles to whole microseconds.
	report.P50Micros, report.P99Micros = toNearestFraction(benchharness.Micros(latencies.P50), 1), toNearestFraction(benchharness.Micros(latencies.P99), 1)
	return report, err
}

// startChildren starts one process per node. After an error, the caller must still stop the returned children.
//
// resp is the first response of the last child, the sink. It holds the addresses at which the sink accepts raw QUIC and
// TLS streams. These carry plain bytes without weir's protocol, and are the baselines for weir's throughput.
func startChildren(cfg Config, secret []byte, stderr io.Writer) (children childGroup, resp benchharness.Response, err error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, resp, fmt.Errorf("find the program to run nodes with: %w", err)
	}
	childCfg := childConfig{Hops: cfg.Hops, Size: int(cfg.Size), Data: cfg.Data, Compress: cfg.Compress, Secret: secret, HTTP: cfg.HTTP}
	// Hops is the number of links that each record crosses, so there is one more node than that.
	for ; childCfg.Index <= cfg.Hops; childCfg.Index++ {
		child := &childProcess{role: childCfg.roleName(), cmd: &exec.Cmd{Path: exe, Args: []string{"weir", benchharness.ChildSubcommand}, Stderr: stderr}}
		// Attach creates the pipes to the child's stdin and stdout. Start arranges for the child to get SIGKILL if this process
		// dies.
		if err = child.Attach(child.cmd); err == nil {
			err = platform.Start(child.cmd, syscall.SIGKILL)
		}
		if err != nil {
			return children, resp, fmt.Errorf("start the process of %s: %w", child.role, err)
		}
		children = append(children, child)
		if resp, err = child.roundTrip(childCfg); err != nil {
			return children, resp, err
		}
		// All later children join the cluster at the first one's address.
		if childCfg.Join == "" {
			childCfg.Join = resp.Addr
		}
	}
	return children, resp, nil
}

func (g childGroup) tap() *childProcess  { return g[0] }
func (g childGroup) sink() *childProcess { return g[len(g)-1] }

// stop closes the stdin of all children, which makes them exit, and waits for them.
func (g childGroup) stop() error {
	var errs []error
	for _, child := range g {
		child.Stdin.Close()
	}
	for _, child := range g {
		if err := platform.Wait(child.cmd); err != nil {
			errs = append(errs, fmt.Errorf("the process of %s: %w", child.role, err))
		}
	}
	return errors.Join(errs...)
}

// measureRound runs the four phases of a round, and appends the results to samples: raw QUIC, records at full load, raw
// TLS, and records at light load. The latencies of the last phase accumulate in the sink.
func (g childGroup) measureRound(samples *roundSamples, sinkAddrs benchharness.Response) error {
	quic, err := g.tap().roundTrip(benchharness.Request{Do: benchharness.OpQUIC, Addr: sinkAddrs.QUIC, For: quicPhaseDuration})
	if err != nil {
		return err
	}
	cpuBefore, err := g.totalCPUTime()
	if err != nil {
		return err
	}
	records, err := g.tap().roundTrip(benchharness.Request{Do: benchharness.OpRecords, For: recordsPhaseDuration})
	if err != nil {
		return err
	}
	cpuAfter, err := g.totalCPUTime()
	if err != nil {
		return err
	}
	if records.Records == 0 {
		return fmt.Errorf("no record arrived in %s: the machine is too busy to measure", recordsPhaseDuration)
	}
	tls, err := g.tap().roundTrip(benchharness.Request{Do: benchharness.OpTLS, Addr: sinkAddrs.TLS, For: tlsPhaseDuration})
	if err != nil {
		return err
	}
	// Space the records out, so that the rate is at most 1/lightLoadDivisor of the one just measured.
	lightLoadInterval := max(minLightLoadInterval, lightLoadDivisor*records.Took/time.Duration(records.Records))
	if _, err := g.tap().roundTrip(benchharness.Request{Do: benchharness.OpRecords, For: lightLoadPhaseDuration, Every: lightLoadInterval}); err != nil {
		return err
	}
	samples.quicRates = append(samples.quicRates, quic.BytesPerSecond)
	samples.tlsRates = append(samples.tlsRates, tls.BytesPerSecond)
	samples.recordRates = append(samples.recordRates, float64(records.Records)/records.Took.Seconds())
	samples.cpuMicros = append(samples.cpuMicros, benchharness.Micros(cpuAfter-cpuBefore)/float64(records.Records))
	samples.fullLoadSeconds += records.Took.Seconds()
	return nil
}

// totalCPUTime returns the CPU time that all children have used so far.
func (g childGroup) totalCPUTime() (sum time.Duration, err error) {
	for _, child := range g {
		resp, err := child.roundTrip(benchharness.Request{Do: benchharness.OpCPU})
		if err != nil {
			return 0, err
		}
		sum += resp.CPU
	}
	return sum, nil
}

// roundTrip sends a request to the child and waits for the response. Its errors name the child's role.
func (c *childProcess) roundTrip(request any) (benchharness.Response, error) {
	resp, err := c.Call(request)
	if errors.Is(err, benchharness.ErrChildExited) {
		err = fmt.Errorf("the process of %s ended early", c.role)
	} else if err != nil {
		err = fmt.Errorf("%s: %w", c.role, err)
	}
	return resp, err
}
