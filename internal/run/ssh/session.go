package ssh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/internal/base/terminal"
)

const (
	// sshExitTimeout is how long ssh may take to exit after its stdin is closed: the time for the remote node to stop, plus
	// an allowance for a slow network.
	sshExitTimeout = nodeStopTimeout + 2*time.Second
	// maxLineBytes is the length at which a line from a host is cut off.
	maxLineBytes = 16 << 10
	// maxQueuedMessages is the capacity of sshSession.messages. Apart from log and failure messages, which are not queued,
	// a host sends only four messages in total.
	maxQueuedMessages = 5
)

// errNoMessage means that a host sent no message within the timeout.
var errNoMessage = errors.New("no message")

// sshSession is one ssh child process, through which weir starts a node on a remote host that the user has named with
// the flag --on. The session runs sh there. The host reports back in messages, which are lines of the form
// "weir-on: KIND TEXT". sshSession extracts them from stdout, and keeps the most useful line of stderr to explain a
// failure.
type sshSession struct {
	stdin      io.WriteCloser
	tunnel     *tunnelStream
	messages   chan hostMessage
	log        *terminal.LogQueue // for the host's log messages; a blocked terminal must not block the tunnel
	cancel     func()
	gotMessage atomic.Bool   // the host has sent at least one message
	exited     chan struct{} // closed when ssh has exited; the fields below are final from then on

	failure      string // the reason that the host sent in a kindFail message
	stderrReason string // the line of stderr that best explains a failure
	// loginDropped is set if the server closed the connection before it sent its SSH banner. sshd does so when more logins
	// are in progress than its setting MaxStartups allows.
	loginDropped bool
	// wasUnreachable and wasRejected are set if a line before the login has matched the pattern of that name.
	wasUnreachable, wasRejected bool
	hasLoggedIn                 bool  // the install script has started
	waitErr                     error // result of waiting for the process
}

// startSession starts ssh. The process is stopped when ctx is canceled, when close is called, or when this process
// dies.
func startSession(ctx context.Context, host string, options []string, log func(string)) (*sshSession, error) {
	ctx, cancel := context.WithCancel(ctx)
	s := &sshSession{messages: make(chan hostMessage, maxQueuedMessages), cancel: cancel, exited: make(chan struct{})}
	s.log = &terminal.LogQueue{Out: &terminal.LineWriter{BytesMax: maxLineBytes, Each: log}}
	// ssh stays in the terminal's process group, so that it can prompt for a password. Ctrl-C therefore reaches it too, and
	// it must ignore the SIGINT: if ssh exited, the remote node would stop before it has drained. The remote command is just
	// "sh", which every login shell understands.
	args := slices.Concat([]string{"-c", `trap '' INT; exec ssh "$@"`, "ssh"}, options, []string{"--", host, "sh"})
	cmd := exec.CommandContext(ctx, "/bin/sh", args...)
	tunnelIn, tunnelData := io.Pipe()
	cmd.Stdout = &sessionSplitter{onLine: s.handleStdout, data: tunnelData}
	// A LineWriter calls its function Each once per line.
	cmd.Stderr = &terminal.LineWriter{BytesMax: maxLineBytes, Each: s.handleStderr}
	cmd.WaitDelay = sshExitTimeout
	cmd.Cancel = func() error {
		if !s.gotMessage.Load() { // ssh may still be connecting, and would not notice that stdin is closed.
			_ = cmd.Process.Signal(syscall.SIGTERM) // An error means that it has already exited.
		}
		return s.stdin.Close()
	}
	var err error
	if s.stdin, err = cmd.StdinPipe(); err == nil {
		err = platform.Start(cmd, syscall.SIGTERM) // ssh receives SIGTERM if this process dies.
	}
	if err != nil {
		cancel()
		return nil, fmt.Errorf("start ssh: %w", err)
	}
	s.tunnel = &tunnelStream{PipeReader: tunnelIn, out: s.stdin}
	go func() { // exits when ssh does, which cancel brings about
		defer close(s.exited)
		s.waitErr = platform.Wait(cmd)
	}()
	return s, nil
}

// nextMessage returns the host's next message. It returns errNoMessage after timeout. If the session has ended, the
// error explains why.
func (s *sshSession) nextMessage(ctx context.Context, timeout time.Duration) (hostMessage, error) {
	select {
	case m := <-s.messages:
		return m, nil
	case <-time.After(timeout):
		return hostMessage{}, errNoMessage
	case <-ctx.Done():
		return hostMessage{}, context.Cause(ctx)
	case <-s.exited:
	}
	reason := s.stderrReason
	switch gotMessage := s.gotMessage.Load(); {
	case s.failure != "":
		reason = s.failure
	case gotMessage && reason == "":
		reason = "its node has died"
	case gotMessage:
		reason = "its session has ended: " + reason
	case reason == "":
		reason = fmt.Sprintf("ssh exited without a message (%v)", cmp.Or(s.waitErr, io.EOF))
	}
	return hostMessage{}, errors.New(strings.TrimRight(reason, ". "))
}

// close ends the session, and waits for ssh to exit.
func (s *sshSession) close() {
	s.cancel()
	s.tunnel.Close()
	<-s.exited
	s.log.Flush(context.Background(), nodeStopTimeout)
}

// handleStdout processes one line from the host. Lines without messagePrefix come from the login shell and are ignored.
func (s *sshSession) handleStdout(line string) {
	_, line, isMessage := strings.Cut(line, messagePrefix)
	if !isMessage {
		return
	}
	s.gotMessage.Store(true)
	switch kind, text, _ := strings.Cut(line, " "); kind {
	case kindLog:
		fmt.Fprintln(s.log, text)
	case kindFail:
		s.failure = text
	default:
		select {
		case s.messages <- hostMessage{kind, text}:
		default: // The queue is full, so the host is violating the protocol.
		}
	}
}

// handleStderr processes one line from ssh, the login shell or a crashing node, and updates s.stderrReason. Before the
// login completes, the last line is the best explanation, because a banner comes first. After that, the first line is.
func (s *sshSession) handleStderr(line string) {
	line = strings.TrimSpace(line)
	// When weir's script starts on the host, it writes one message to stderr as a marker. The lines before that marker came
	// from a login that has succeeded, and so explain no failure.
	if _, _, isMessage := strings.Cut(line, messagePrefix); isMessage {
		s.stderrReason, s.wasRejected, s.hasLoggedIn = "", false, true
		return
	}
	if !s.hasLoggedIn {
		s.wasUnreachable = s.wasUnreachable || unreachablePattern.MatchString(line)
		s.wasRejected = s.wasRejected || rejectedPattern.MatchString(line)
	}
	if s.stderrReason == "" {
		s.loginDropped = droppedLoginPattern.MatchString(line)
	}
	isFollowUp := slices.ContainsFunc(followUpPrefixes, func(prefix string) bool { return strings.HasPrefix(line, prefix) })
	if line != "" && (s.stderrReason == "" || !isFollowUp && !s.gotMessage.Load()) {
		s.stderrReason = line
	}
}

// droppedLoginPattern matches the first line that ssh prints when a server accepts no more logins.
var droppedLoginPattern = regexp.MustCompile(`^((kex|ssh)_exchange_identification:|Connection (closed|reset) by )`)

// followUpPrefixes match the generic lines that ssh prints after the real reason why a jump host or a proxy failed.
var followUpPrefixes = []string{"kex_exchange_identification:", "Connection closed by UNKNOWN", "stdio forwarding failed"}
