package ssh

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"

	"weir/internal/base/plainlog"
	"weir/internal/base/platform"
	"weir/internal/base/terminal"
	"weir/node"
)

// Serve is the remote side of the flag --on, which runs a pipeline's programs on other hosts through ssh. Serve runs on
// such a host, with its stdin and stdout connected to ssh, and proceeds in three steps:
//
//  1. It listens for a probe, which here is a UDP packet by which the user's machine tests that it can reach this host.
//  2. It reads its configuration from the first line of stdin, whether a probe has arrived or not.
//  3. It runs a node that joins the cluster of the user's machine and executes the programs.
//
// Serve returns when stdin is closed, the heartbeats on stdin stop, or ctx is canceled.
//
// The error messages in this file are printed on the user's machine, after the name of this host. They therefore
// refer to this host as "it", and to the user's machine as "this machine".
//
// After Serve returns, the process must kill any remaining programs and exit, because a goroutine may still be reading
// stdin, and the node may still be running.
func Serve(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
	err := serve(ctx, stdin, stdout, heartbeatTimeout)
	if err != nil {
		sendMessage(stdout, kindFail, strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return err
}

func serve(ctx context.Context, stdin io.Reader, stdout io.Writer, idleTimeout time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	setupLine := make(chan []byte, 1) // buffered for the only line that is sent
	tunnelIn, tunnelData := io.Pipe()
	defer tunnelIn.Close()
	go func() { readStdin(stdin, idleTimeout, setupLine, tunnelData, cancel) }() // exits when stdin is closed
	conn, err := net.ListenUDP("udp", nil)
	if err != nil {
		return fmt.Errorf("it cannot open a UDP port: %w", err)
	}
	defer conn.Close()
	s, err := awaitSetup(ctx, conn, setupLine, stdout)
	if err != nil {
		return err
	}
	if s.CPUs > 0 {
		platform.DeclareCPUs(s.CPUs)
	}
	// Send each log line to the user's machine, through a queue.
	log := &terminal.LogQueue{Out: &terminal.LineWriter{BytesMax: maxLineBytes, Each: func(line string) { sendMessage(stdout, kindLog, line) }}}
	defer log.Flush(context.WithoutCancel(ctx), nodeStopTimeout)
	n, err := node.New(node.Config{
		ID: s.ID, Secret: s.Secret, AllowExec: true, Voters: 1, Memory: s.Memory,
		// Together marks a node whose ID a command has assigned, which spares it a check for duplicates over UDP.
		Together: 1,
		Conn:     conn, Advertise: s.Addr.String(), Join: []string{s.Hub.String()},
		// The user's machine gives up on a node that has not joined within absenceTimeout. Keep trying for longer than that,
		// so that the user sees that machine's report of the failure first.
		JoinWait: 2 * absenceTimeout,
		Log:      slog.New(plainlog.NewHandler(log, s.LogLevel)),
	})
	if err != nil {
		return err
	}
	nodeCtx, kill := context.WithCancelCause(context.WithoutCancel(ctx))
	defer kill(nil)
	// Stopped by kill, or by process exit if a write to stdout is blocked.
	go n.ServeTunnel(nodeCtx, hubID, s.Hub.String(), &tunnelStream{PipeReader: tunnelIn, out: stdout})
	runErr := make(chan error, 1)            // buffered, because serve may have returned
	go func() { runErr <- n.Run(nodeCtx) }() // stopped by kill, or by process exit
	select {
	case err := <-runErr:
		return errors.Join(errors.New("its node has left"), err)
	case <-ctx.Done():
	}
	kill(node.ErrKilled) // The other side has all its results or is gone, so there is nothing to drain.
	select {
	case <-runErr:
	case <-time.After(nodeStopTimeout):
	}
	return context.Cause(ctx)
}

// readStdin sends the first line of stdin to setupLine, and treats all further lines as heartbeats. The bytes of the
// tunnel go to tunnelData. readStdin calls cancel when stdin is closed, or when no line has arrived for idleTimeout.
func readStdin(stdin io.Reader, idleTimeout time.Duration, setupLine chan<- []byte, tunnelData io.Writer, cancel func(error)) {
	watchdog := time.AfterFunc(idleTimeout, func() { cancel(fmt.Errorf("its node has not heard from this machine for %v", idleTimeout)) })
	defer watchdog.Stop()
	onLine := func(line string) {
		watchdog.Reset(idleTimeout)
		if setupLine != nil {
			setupLine <- []byte(line)
			setupLine = nil
		}
	}
	_, _ = io.Copy(&sessionSplitter{onLine: onLine, data: tunnelData}, stdin) // An error ends the session too.
	cancel(errors.New("its ssh session has ended"))
}

// awaitSetup returns the node's configuration, and listens for a probe until that has arrived.
func awaitSetup(ctx context.Context, conn *net.UDPConn, setupLine <-chan []byte, stdout io.Writer) (s nodeSetup, err error) {
	var listener sync.WaitGroup
	listener.Go(func() { awaitProbe(conn, stdout) })
	select {
	case line := <-setupLine:
		if json.Unmarshal(line, &s) != nil {
			err = errors.New("its stdin has no setup")
		}
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	_ = conn.SetReadDeadline(time.Now()) // ends awaitProbe
	listener.Wait()
	return s, errors.Join(err, conn.SetReadDeadline(time.Time{}))
}

// awaitProbe announces this host's UDP port and a random token on stdout, and waits for a probe. A probe consists of
// that token and the address to which it was sent. awaitProbe reports the probe's source and destination on stdout.
func awaitProbe(conn *net.UDPConn, stdout io.Writer) {
	announced := portMessage{Port: localPort(conn), Token: rand.Text()}
	if fields := strings.Fields(os.Getenv("SSH_CONNECTION")); len(fields) == 4 { // client address and port, then server address and port
		addr, _ := netip.ParseAddr(fields[2]) // On an error, the address stays unknown.
		announced.Addr = addr.Unmap()
	}
	sendJSON(stdout, kindPort, announced)
	for buf := make([]byte, 256); ; {
		n, from, err := conn.ReadFromUDPAddrPort(buf)
		if err != nil {
			return
		}
		text, hasToken := strings.CutPrefix(string(buf[:n]), announced.Token)
		if to, err := netip.ParseAddrPort(text); hasToken && err == nil {
			sendJSON(stdout, kindProbeAck, probeAckMessage{From: unmapAddrPort(from), To: to})
			return
		}
	}
}

// sendMessage writes one line to the user's machine. It ignores errors: a write fails when the ssh session has ended,
// and readStdin detects that too, because it closes stdin.
func sendMessage(stdout io.Writer, kind, text string) {
	_, _ = fmt.Fprintf(stdout, "%s%s %s\n", messagePrefix, kind, text)
}

func sendJSON(stdout io.Writer, kind string, v any) {
	text, _ := json.Marshal(v) // Encoding these messages cannot fail.
	sendMessage(stdout, kind, string(text))
}
