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
	"weir/internal/benchharness"
)

// processes is the processes of a bench, tap first, sink last. Each is asked one thing at a time.
type processes []*process

// process is one process: `weir bench-node`.
type process struct {
	role string
	cmd  *exec.Cmd
	harness.Child
}

// Run measures with a cluster of that secret, and prints the figures. Call it on the main thread: the processes die with the thread
// that starts them.
func Run(cfg Config, secret []byte, stdout, stderr io.Writer) error {
	f, err := measure(cfg, secret, stderr)
	if err != nil {
		return err
	}
	return f.write(stdout, cfg.JSON)
}

func measure(cfg Config, secret []byte, stderr io.Writer) (f benchFigures, err error) {
	if err := cfg.validate(); err != nil {
		return f, err
	}
	team, hello, err := startAll(cfg, secret, stderr)
	defer func() { err = errors.Join(err, team.stop()) }()
	if err != nil {
		return f, err
	}
	if _, err := team.tap().ask(harness.Request{Do: harness.OpRecords, For: warmTime}); err != nil {
		return f, err
	}
	var all rounds
	for range cfg.Rounds {
		if err := team.round(&all, hello); err != nil {
			return f, err
		}
	}
	light, err := team.sink().ask(harness.Request{Do: harness.OpLatencies})
	f = all.figures(cfg)
	f.P50Micros, f.P99Micros = rounded(harness.Micros(light.P50), 1), rounded(harness.Micros(light.P99), 1)
	return f, err
}

// startAll starts the processes; hello is the sink's, with the addresses of the raw streams.
func startAll(cfg Config, secret []byte, stderr io.Writer) (team processes, hello harness.Response, err error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, hello, fmt.Errorf("find the program to run nodes with: %w", err)
	}
	seat := seat{Hops: cfg.Hops, Size: int(cfg.Size), Data: cfg.Data, Compress: cfg.Compress, Secret: secret, HTTP: cfg.HTTP}
	for ; seat.Index <= cfg.Hops; seat.Index++ {
		m := &process{role: seat.role(), cmd: &exec.Cmd{Path: exe, Args: []string{"weir", harness.ChildSubcommand}, Stderr: stderr}}
		if err = m.Attach(m.cmd); err == nil {
			err = platform.Start(m.cmd, syscall.SIGKILL)
		}
		if err != nil {
			return team, hello, fmt.Errorf("start the process of %s: %w", m.role, err)
		}
		team = append(team, m)
		if hello, err = m.ask(seat); err != nil {
			return team, hello, err
		}
		if seat.Join == "" {
			seat.Join = hello.Addr
		}
	}
	return team, hello, nil
}

func (t processes) tap() *process  { return t[0] }
func (t processes) sink() *process { return t[len(t)-1] }

// stop ends all processes and waits for them.
func (t processes) stop() error {
	var errs []error
	for _, m := range t {
		m.Stdin.Close()
	}
	for _, m := range t {
		if err := platform.Wait(m.cmd); err != nil {
			errs = append(errs, fmt.Errorf("the process of %s: %w", m.role, err))
		}
	}
	return errors.Join(errs...)
}

// round measures each thing once.
func (t processes) round(all *rounds, raw harness.Response) error {
	quic, err := t.tap().ask(harness.Request{Do: harness.OpQUIC, Addr: raw.QUIC, For: quicTime})
	if err != nil {
		return err
	}
	before, err := t.cpu()
	if err != nil {
		return err
	}
	records, err := t.tap().ask(harness.Request{Do: harness.OpRecords, For: recordsTime})
	if err != nil {
		return err
	}
	after, err := t.cpu()
	if err != nil {
		return err
	}
	if records.Records == 0 {
		return fmt.Errorf("no record went in %s: the machine is too busy to measure", recordsTime)
	}
	tls, err := t.tap().ask(harness.Request{Do: harness.OpTLS, Addr: raw.TLS, For: tlsTime})
	if err != nil {
		return err
	}
	light := max(lightEvery, lightPart*records.Took/time.Duration(records.Records))
	if _, err := t.tap().ask(harness.Request{Do: harness.OpRecords, For: lightTime, Every: light}); err != nil {
		return err
	}
	all.quic = append(all.quic, quic.BytesPerSecond)
	all.tls = append(all.tls, tls.BytesPerSecond)
	all.records = append(all.records, float64(records.Records)/records.Took.Seconds())
	all.cpu = append(all.cpu, harness.Micros(after-before)/float64(records.Records))
	all.seconds += records.Took.Seconds()
	return nil
}

// cpu is the processor time that all processes have used.
func (t processes) cpu() (sum time.Duration, err error) {
	for _, m := range t {
		a, err := m.ask(harness.Request{Do: harness.OpCPU})
		if err != nil {
			return 0, err
		}
		sum += a.CPU
	}
	return sum, nil
}

// ask is Ask with the role in its errors.
func (m *process) ask(question any) (harness.Response, error) {
	a, err := m.Call(question)
	if errors.Is(err, harness.ErrChildExited) {
		err = fmt.Errorf("the process of %s ended early", m.role)
	} else if err != nil {
		err = fmt.Errorf("%s: %w", m.role, err)
	}
	return a, err
}
