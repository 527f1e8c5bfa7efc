package worker

// A greeting is what a long-running program prints before it has read any input, such as the banner of a library. It is
// logged, and must not be taken for the first response. A program may read its first line microseconds after its
// greeting, so once that line is in the pipe, the two cannot be told apart. The first write is therefore held back:
//
//  1. The writer logs the program's output until the system shows that the program is waiting for input.
//  2. If the system cannot tell, the writer sends one byte, which is too little to respond to, and waits until that is
//     read. This is the second choice, because a careless program takes each read for complete lines. A program
//     such as cat echoes the byte, so an unfinished line that it prints after reading is kept for the response.
//  3. The writer logs what is left in the pipe, hands stdout over to the reader, and sends the text.

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/platform"
)

const (
	// The pause between two checks of a starting process is the time since its start divided by greetingPollDivisor,
	// within minGreetingPoll and maxGreetingPoll.
	greetingPollDivisor = 8
	minGreetingPoll     = time.Millisecond
	maxGreetingPoll     = 50 * time.Millisecond
	// unseenReadDivisor gives the part of its deadline after which a process that seems to ignore its input is tested
	// with one byte anyway. Such a program may read in a way that never blocks.
	unseenReadDivisor = 2
)

// greeting passes the stdout of one process from its reader to its writer and back.
type greeting struct {
	stdout chan *pipereader.Reader // capacity 1; closed if there is no reader
	// ended receives true if the process is ready for input, and false if it has exited or the role is stopping. Its
	// capacity is 1.
	ended chan bool
	// durationNanos is how long the process took to become ready, or 0 until then.
	durationNanos atomic.Int64
}

func newGreeting() greeting {
	return greeting{stdout: make(chan *pipereader.Reader, 1), ended: make(chan bool, 1)}
}

// awaitGreeting lends stdout to the writer until the greeting has ended, and reports whether responses may follow. If
// none can, it logs the remaining output.
func (p *pooledProcess) awaitGreeting(stdout *pipereader.Reader) bool {
	p.greeting.stdout <- stdout
	if <-p.greeting.ended { // the writer always sends, at the latest when the process has exited
		return true
	}
	log := p.newGreetingLogger()
	_, _ = log.ReadFrom(stdout) // the process's exit will explain an error better
	log.flush()
	return false
}

func (p *pooledProcess) newGreetingLogger() *stderrTail {
	log := new(stderrTail)
	log.prepare(p.pool.greetingLog, func([]byte) {})
	return log
}

// writerFunc adapts a function to io.Writer.
type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(text []byte) (int, error) { return f(text) }

// newGreetingWriter returns a writer for the stdin of the process, whose first write waits for the end of the greeting.
// admit is called when the process is ready. Unless a byte has been sent already, it may return false to skip that write.
func (p *pooledProcess) newGreetingWriter(ctx context.Context, admit func(canSkip bool) bool) io.Writer {
	stdin, isFirst := p.cmd.watchedStdin, true
	return writerFunc(func(text []byte) (int, error) {
		if !isFirst {
			return stdin.Write(text)
		}
		isFirst = false
		sent, isReady := p.logGreeting(ctx, text)
		if isReady && p.pool.pairsResponses && platform.IsReadingStdin(p.cmd.Process.Pid) {
			p.pool.blocksOnStdin.Store(true) // so that even the first response is checked for a late surplus
		}
		loadingTime := time.Since(p.startedAt)
		if isReady && !admit(sent == 0) {
			sent = len(text)
		}
		p.greeting.ended <- isReady
		if sent == 0 && ctx.Err() != nil { // after one byte the rest must follow, or the program would get a truncated line
			return 0, context.Cause(ctx)
		}
		n, err := stdin.Write(text[sent:])
		if isReady {
			p.greeting.durationNanos.Store(int64(loadingTime))
		}
		return sent + n, err
	})
}

// logGreeting logs the output of the process until it is ready for its first input, text. It returns how many bytes of
// text it has sent.
func (p *pooledProcess) logGreeting(ctx context.Context, text []byte) (sent int, isReady bool) {
	stdout := <-p.greeting.stdout
	if stdout == nil {
		return 0, false
	}
	log := p.newGreetingLogger()
	defer log.flush()
	buf := make([]byte, maxLogLineBytes)
	var unlogged []byte
	hasReadByte := func() bool { return sent > 0 && p.cmd.watchedStdin.unreadBytes() == 0 }
	addOutput := func(output []byte) {
		unlogged = append(unlogged, output...)
		end := len(unlogged)
		if lineStart := bytes.LastIndexByte(unlogged, '\n') + 1; hasReadByte() && end-lineStart < maxLogLineBytes {
			end = lineStart
		}
		if end > 0 {
			_, _ = log.Write(unlogged[:end]) // cannot fail
			unlogged = unlogged[end:]
		}
	}
	for ctx.Err() == nil && !p.cmd.hasExited() {
		elapsed := time.Since(p.startedAt)
		isOverdue := elapsed > p.pool.deadline/unseenReadDivisor
		wasByteRead := hasReadByte() // before the state, which must not be older
		switch state := p.stdinState(); {
		case state == platform.StdinAwaited:
			isReady = true
		case state == platform.StdinIgnored && !isOverdue:
		case len(text) == 1: // one byte would be the entire line
			isReady = isOverdue || platform.IsSleeping(p.cmd.Process.Pid)
		case sent == 0:
			sent = p.cmd.watchedStdin.tryWrite(text[:1])
		default:
			isReady = wasByteRead
		}
		if isReady {
			rest, _ := io.ReadAll(io.LimitReader(stdout, int64(stdout.UnreadBytes()))) // the reader will meet any error again
			addOutput(rest)
			stdout.PushBack(unlogged)
			return sent, true
		}
		n, err := stdout.ReadWithTimeout(buf, min(max(elapsed/greetingPollDivisor, minGreetingPoll), maxGreetingPoll))
		addOutput(buf[:n])
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
	}
	return sent, false
}

// stdinState reports whether the process, which must have started, is waiting for input.
func (p *pooledProcess) stdinState() platform.StdinState {
	return platform.StdinStateOf(p.cmd.Process.Pid, p.cmd.watchedStdin.readEnd)
}

// hasUnreadInput reports whether the process, which must have started, has yet to read some of its tasks.
func (p *pooledProcess) hasUnreadInput() bool {
	return p.greeting.durationNanos.Load() == 0 || p.cmd.watchedStdin.unreadBytes() > 0
}
