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
	// logoutWait is how long ssh may take to end after its stdin has: the node's endWait, and a slow network.
	logoutWait = endWait + 2*time.Second
	// lineMax is where a line from a host is cut, in bytes.
	lineMax = 16 << 10
	// messagesMax is how many messages of a host wait. It sends three in all.
	messagesMax = 4
)

// errQuiet says that a host has sent no message in time.
var errQuiet = errors.New("no message")

// session is one ssh process, which runs sh on a host.
type session struct {
	stdin    io.WriteCloser
	messages chan message
	log      func(line string)
	cancel   func()
	began    atomic.Bool   // the host has sent a message
	ended    chan struct{} // closed when ssh has ended, and the fields below are final

	failure string // what the host gave as the reason of its end
	said    string // the most telling line of stderr
	dropped bool   // The server has closed the connection before it greeted, as sshd does above MaxStartups.
	err     error  // of Wait
}

// login starts ssh. It ends with ctx, with close, and with this process.
func login(ctx context.Context, host string, options []string, log func(string)) (*session, error) {
	ctx, cancel := context.WithCancel(ctx)
	s := &session{messages: make(chan message, messagesMax), log: log, cancel: cancel, ended: make(chan struct{})}
	// ssh stays in the terminal's process group, where it can ask for a password. It ignores Ctrl-C, after which a run still needs its
	// nodes. The remote command is one word, which every login shell understands.
	args := slices.Concat([]string{"-c", `trap '' INT; exec ssh "$@"`, "ssh"}, options, []string{"--", host, "sh"})
	cmd := exec.CommandContext(ctx, "/bin/sh", args...)
	cmd.Stdout = &terminal.LineWriter{BytesMax: lineMax, Each: s.stdout}
	cmd.Stderr = &terminal.LineWriter{BytesMax: lineMax, Each: s.stderr}
	cmd.WaitDelay = logoutWait
	cmd.Cancel = func() error {
		if !s.began.Load() { // it may still connect, and not read
			_ = cmd.Process.Signal(syscall.SIGTERM) // it has ended
		}
		return s.stdin.Close()
	}
	var err error
	if s.stdin, err = cmd.StdinPipe(); err == nil {
		err = platform.Start(cmd, syscall.SIGTERM)
	}
	if err != nil {
		cancel()
		return nil, fmt.Errorf("start ssh: %w", err)
	}
	go func() { // ended by cancel
		defer close(s.ended)
		s.err = platform.Wait(cmd)
	}()
	return s, nil
}

// next returns the host's next message. Its error is errQuiet after that time, or says why the session has ended.
func (s *session) next(ctx context.Context, most time.Duration) (message, error) {
	select {
	case m := <-s.messages:
		return m, nil
	case <-time.After(most):
		return message{}, errQuiet
	case <-ctx.Done():
		return message{}, context.Cause(ctx)
	case <-s.ended:
	}
	why := s.said
	switch began := s.began.Load(); {
	case s.failure != "":
		why = s.failure
	case began && why == "":
		why = "its node has died"
	case began:
		why = "its session has ended: " + why
	case why == "":
		why = fmt.Sprintf("ssh has ended without a word (%v)", cmp.Or(s.err, io.EOF))
	}
	return message{}, errors.New(strings.TrimRight(why, ". "))
}

// close ends the session, and waits for ssh.
func (s *session) close() {
	s.cancel()
	<-s.ended
}

// stdout takes a line from the host. What has no marker is of the login shell.
func (s *session) stdout(line string) {
	_, line, ours := strings.Cut(line, marker)
	if !ours {
		return
	}
	s.began.Store(true)
	switch kind, text, _ := strings.Cut(line, " "); kind {
	case kindLog:
		s.log(text)
	case kindFail:
		s.failure = text
	default:
		select {
		case s.messages <- message{kind, text}:
		default: // the host is not following the protocol
		}
	}
}

// stderr takes a line of ssh, of the login shell or of a node that crashes. Before the login the last line has the reason, since a
// banner comes first. After it the first line has.
func (s *session) stderr(line string) {
	line = strings.TrimSpace(line)
	if _, _, ours := strings.Cut(line, marker); ours { // install.sh has begun: what came before was no reason
		s.said = ""
		return
	}
	if s.said == "" {
		s.dropped = dropped.MatchString(line)
	}
	sequel := slices.ContainsFunc(sequels, func(prefix string) bool { return strings.HasPrefix(line, prefix) })
	if line != "" && (s.said == "" || !sequel && !s.began.Load()) {
		s.said = line
	}
}

// dropped matches the first thing that ssh says of a server that takes no more logins.
var dropped = regexp.MustCompile(`^((kex|ssh)_exchange_identification:|Connection (closed|reset) by )`)

// sequels are what ssh says after the reason why a jump host or a proxy has failed.
var sequels = []string{"kex_exchange_identification:", "Connection closed by UNKNOWN", "stdio forwarding failed"}
