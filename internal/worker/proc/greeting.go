package proc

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

// greeting passes the stdout of one process from its reader to its writer and back. Both channels have capacity 1.
type greeting struct {
	stdout chan *pipereader.Reader
	ended  chan bool // receives true if the process is ready for input, and false if it has exited or the role is stopping
}

func newGreeting() greeting {
	return greeting{stdout: make(chan *pipereader.Reader, 1), ended: make(chan bool, 1)}
}

// SkipGreeting is the reader's side of AwaitFirstRead. It lends stdout to the writer until the greeting has ended, and
// reports whether responses may follow. If none can, it logs the remaining output.
func (c *Conn) SkipGreeting(stdout *pipereader.Reader) bool {
	c.greeting.stdout <- stdout
	if <-c.greeting.ended { // the writer always sends, at the latest when the process has exited
		return true
	}
	log := c.NewGreetingLogger()
	_, _ = log.ReadFrom(stdout) // the process's exit will explain an error better
	log.Flush()
	return false
}

// NewGreetingLogger returns a writer that logs what the process prints before it is ready.
func (c *Conn) NewGreetingLogger() *Tail {
	log := new(Tail)
	log.Prepare(c.program.GreetingLog, func([]byte) {})
	return log
}

// AwaitFirstRead blocks the writer until the process is ready for input that starts with text. It returns how many bytes of
// text it has sent. After one byte the rest must follow, or the program would get a truncated line.
func (c *Conn) AwaitFirstRead(ctx context.Context, text []byte) (sent int, isReady bool) {
	select {
	case stdout := <-c.greeting.stdout:
		sent, isReady = c.logGreeting(ctx, stdout, text)
	case <-c.readerDone:
	}
	if isReady {
		c.MarkReady()
	}
	c.greeting.ended <- isReady
	return sent, isReady
}

func (c *Conn) logGreeting(ctx context.Context, stdout *pipereader.Reader, text []byte) (sent int, isReady bool) {
	log := c.NewGreetingLogger()
	defer log.Flush()
	buf := make([]byte, maxLogLineBytes)
	var unlogged []byte
	hasReadByte := func() bool { return sent > 0 && c.WatchedStdin.UnreadBytes() == 0 }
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
	for ctx.Err() == nil && !c.HasExited() {
		elapsed := time.Since(c.StartedAt)
		isOverdue := elapsed > c.program.Deadline/unseenReadDivisor
		wasByteRead := hasReadByte() // before the state, which must not be older
		switch state := c.StdinState(); {
		case state == platform.StdinAwaited:
			isReady = true
		case state == platform.StdinIgnored && !isOverdue:
		case len(text) == 1: // one byte would be the entire line
			isReady = isOverdue || platform.IsSleeping(c.PID())
		case sent == 0:
			sent = c.WatchedStdin.TryWrite(text[:1])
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

// StdinState reports whether the process, which must have started, is waiting for input.
func (c *Conn) StdinState() platform.StdinState {
	return platform.StdinStateOf(c.PID(), c.WatchedStdin.readEnd)
}
