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

// Serve is the host's end of a session. It runs a node that runs the caller's programs, until stdin ends or pauses, or ctx is done.
// Then the process must exit and kill what is left of the programs: a goroutine may still read stdin, and the node may still run.
func Serve(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
	err := serve(ctx, stdin, stdout, silenceMax)
	if err != nil {
		tell(stdout, kindFail, strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return err
}

func serve(ctx context.Context, stdin io.Reader, stdout io.Writer, silence time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	setups := make(chan []byte, 1)                         // length 1: there is one
	go func() { listen(stdin, silence, setups, cancel) }() // ends with stdin
	conn, err := net.ListenUDP("udp", nil)
	if err != nil {
		return fmt.Errorf("it gives no UDP port: %w", err)
	}
	defer conn.Close()
	if err := awaitProbe(ctx, conn, stdout); err != nil {
		return err
	}
	var s setup
	select {
	case line := <-setups:
		if json.Unmarshal(line, &s) != nil {
			return errors.New("its stdin has no setup")
		}
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	log := &terminal.LogQueue{Out: &terminal.LineWriter{BytesMax: lineMax, Each: func(line string) { tell(stdout, kindLog, line) }}}
	defer log.Flush(context.WithoutCancel(ctx), endWait)
	n, err := node.New(node.Config{
		ID: s.ID, Secret: s.Secret, AllowExec: true, Voters: 1, Memory: s.Memory,
		Conn: routed(conn, s.Hub, s.Via), Advertise: s.Addr.String(), Join: []string{s.Hub.String()},
		JoinWait: 2 * absentMax, // the caller gives up first; until then the node does not log that it waits
		Log:      slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: s.LogLevel})),
	})
	if err != nil {
		return err
	}
	life, kill := context.WithCancelCause(context.WithoutCancel(ctx))
	defer kill(nil)
	ran := make(chan error, 1)         // length 1: nobody may wait any more
	go func() { ran <- n.Run(life) }() // ended by kill, or with this process
	select {
	case err := <-ran:
		return errors.Join(errors.New("its node has left"), err)
	case <-ctx.Done():
	}
	kill(node.ErrKilled) // the caller has all that it needs, or is gone
	select {
	case <-ran:
	case <-time.After(endWait):
	}
	return context.Cause(ctx)
}

// listen hands on the first line of stdin. It calls end when stdin ends, or has had no line for that long.
func listen(stdin io.Reader, silence time.Duration, first chan<- []byte, end func(error)) {
	watchdog := time.AfterFunc(silence, func() { end(fmt.Errorf("its node has not heard from this machine for %v", silence)) })
	defer watchdog.Stop()
	for in := bufio.NewScanner(stdin); in.Scan(); first = nil {
		if watchdog.Reset(silence); first != nil {
			first <- []byte(in.Text())
		}
	}
	end(errors.New("its ssh session has ended"))
}

// awaitProbe tells the caller where to send probes, and then which one has arrived.
func awaitProbe(ctx context.Context, conn *net.UDPConn, stdout io.Writer) error {
	hello := portMessage{Port: portOf(conn), Token: rand.Text()}
	if fields := strings.Fields(os.Getenv("SSH_CONNECTION")); len(fields) == 4 { // the client's address and port, then the server's
		addr, _ := netip.ParseAddr(fields[2]) // else it is unknown
		hello.Addr = addr.Unmap()
	}
	tellJSON(stdout, kindPort, hello)
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for buf := make([]byte, 256); ; {
		n, from, err := conn.ReadFromUDPAddrPort(buf)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			return err
		}
		text, ours := strings.CutPrefix(string(buf[:n]), hello.Token)
		if to, err := netip.ParseAddrPort(text); ours && err == nil {
			tellJSON(stdout, kindHeard, heardMessage{From: unmapped(from), To: to})
			return nil
		}
	}
}

// tell sends a message. If the caller is gone, stdin ends too.
func tell(stdout io.Writer, kind, text string) {
	_, _ = fmt.Fprintf(stdout, "%s%s %s\n", marker, kind, text)
}

func tellJSON(stdout io.Writer, kind string, v any) {
	text, _ := json.Marshal(v) // the messages have no value that fails
	tell(stdout, kind, string(text))
}
