package ssh

import (
	"bufio"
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
	"time"

	"weir/internal/base/terminal"
	"weir/node"
)

// Serve is the remote side of the flag --on, which runs a pipeline's programs on other hosts through ssh. Serve runs on
// such a host, with its stdin and stdout connected to ssh. It waits for a UDP probe, a packet by which the user's
// machine tests that it can reach this host, and for its configuration. Then it runs a node that joins the cluster of
// the user's machine and executes the programs. It returns when stdin is closed, the heartbeats on stdin stop, or ctx
// is canceled.
//
// The user's machine prints the errors after the host's name, so "it" in their text means this host.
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
	setupLine := make(chan []byte, 1)                                // buffered for the only line that is sent
	go func() { readStdin(stdin, idleTimeout, setupLine, cancel) }() // exits when stdin is closed
	conn, err := net.ListenUDP("udp", nil)
	if err != nil {
		return fmt.Errorf("it gives no UDP port: %w", err)
	}
	defer conn.Close()
	if err := awaitProbe(ctx, conn, stdout); err != nil {
		return err
	}
	var s nodeSetup
	select {
	case line := <-setupLine:
		if json.Unmarshal(line, &s) != nil {
			return errors.New("its stdin has no setup")
		}
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	// Send each log line to the user's machine, through a queue.
	log := &terminal.LogQueue{Out: &terminal.LineWriter{BytesMax: maxLineBytes, Each: func(line string) { sendMessage(stdout, kindLog, line) }}}
	defer log.Flush(context.WithoutCancel(ctx), nodeStopTimeout)
	n, err := node.New(node.Config{
		ID: s.ID, Secret: s.Secret, AllowExec: true, Voters: 1, Memory: s.Memory,
		// The hub is the node on the user's machine. It advertises s.Hub, but this host reaches it at s.Via.
		Conn: newRoutedConn(conn, s.Hub, s.Via), Advertise: s.Addr.String(), Join: []string{s.Hub.String()},
		// Wait longer than the user's machine waits for this node (absenceTimeout). That side then reports a failure to join
		// before this node logs that it is still waiting.
		JoinWait: 2 * absenceTimeout,
		Log:      slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: s.LogLevel})),
	})
	if err != nil {
		return err
	}
	nodeCtx, kill := context.WithCancelCause(context.WithoutCancel(ctx))
	defer kill(nil)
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

// readStdin sends the first line of stdin to first, and treats all further lines as heartbeats. It calls cancel when
// stdin is closed, or when no line has arrived for idleTimeout.
func readStdin(stdin io.Reader, idleTimeout time.Duration, first chan<- []byte, cancel func(error)) {
	watchdog := time.AfterFunc(idleTimeout, func() { cancel(fmt.Errorf("its node has not heard from this machine for %v", idleTimeout)) })
	defer watchdog.Stop()
	for in := bufio.NewScanner(stdin); in.Scan(); first = nil {
		if watchdog.Reset(idleTimeout); first != nil {
			first <- []byte(in.Text())
		}
	}
	cancel(errors.New("its ssh session has ended"))
}

// awaitProbe announces this host's UDP port on stdout, waits for a probe packet with the right token, and reports the
// addresses of that probe on stdout.
func awaitProbe(ctx context.Context, conn *net.UDPConn, stdout io.Writer) error {
	announced := portMessage{Port: localPort(conn), Token: rand.Text()}
	if fields := strings.Fields(os.Getenv("SSH_CONNECTION")); len(fields) == 4 { // client address and port, then server address and port
		addr, _ := netip.ParseAddr(fields[2]) // On an error, the address stays unknown.
		announced.Addr = addr.Unmap()
	}
	sendJSON(stdout, kindPort, announced)
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for buf := make([]byte, 256); ; {
		n, from, err := conn.ReadFromUDPAddrPort(buf)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			return err
		}
		text, hasToken := strings.CutPrefix(string(buf[:n]), announced.Token)
		if to, err := netip.ParseAddrPort(text); hasToken && err == nil {
			sendJSON(stdout, kindProbeAck, probeAckMessage{From: unmapAddrPort(from), To: to})
			return nil
		}
	}
}

// sendMessage writes one protocol line. It ignores errors, because stdin is closed too if the other side is gone.
func sendMessage(stdout io.Writer, kind, text string) {
	_, _ = fmt.Fprintf(stdout, "%s%s %s\n", messagePrefix, kind, text)
}

func sendJSON(stdout io.Writer, kind string, v any) {
	text, _ := json.Marshal(v) // Encoding these messages cannot fail.
	sendMessage(stdout, kind, string(text))
}
