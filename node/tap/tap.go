// Package tap holds the places where records come from, one file each. Files, globs, standard input, a
// program's output and a generator are streams of bytes that are cut into records of text:
//
//	source ──bytes──> cut ──> Out{Body: a line, or a block of lines}, Position{file, offset}
//
// A record's body carries no final newline. What the records of a tap hold, each followed by
// a newline, is what `cat` prints of its files; only the newline that a file lacks at its end is added. Files named
// .gz and .zst are unpacked first, as by `zcat`. Rows of CSV become lines of JSON. Requests by HTTP and
// entries of a stream of Redis are a record each.
//
// DESIGN.md says what a position holds, and which changes of the input it notices. The package never writes, and
// reads one buffer ahead at most, or the heads of some objects. Goroutines: one opens each of these, one waits for a program's process,
// an HTTP tap has those of its server, a Redis tap those of its client. Close of the reader ends them all.
package tap

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"weir/internal/base/jsonl"
	"weir/node/spec"
	"weir/stream"
)

// Config says how a tap cuts records, and who sees what it reads. The zero value cuts lines.
type Config struct {
	// Block makes blocks of whole lines; false: a record for each line. A live tap (Follow, Program, Stdin) gives the lines that are
	// there, and waits for no more.
	Block bool

	// Dialect has the settings of CSV; nil: none.
	Dialect *spec.Dialect

	BlockBytes int          // with Block: bytes of each; 0 = they grow with the input
	CSV        bool         // the lines are rows of CSV, which become JSON objects
	Files      bool         // a record for each file, to the byte; neither Block nor CSV applies
	RecordMax  int          // bytes of a record's body; 0 = stream.RecordBytesMax
	Shared     bool         // all nodes of the role see the same files
	Watch      bool         // a glob has no end: its node reads each file that comes, once it is complete
	Attempts   int          // how often in a row a program may fail soon after its start; 0 = stream.AttemptsDefault
	Origin     *Origin      // headers that say where records come from; nil: none
	Outputs    []string     // paths of files that the pipeline writes: no glob reads them
	Series     []string     // the same for the names of sinks that rotate, with their placeholders
	LedgerDir  string       // keeps the lists of the files that a glob has read, where the cluster lacks room; "" = memory does
	Log        *slog.Logger // nil = discard

	// JSON says that lines are read as JSON. A file in another form of JSON, such as an array over many lines, is then refused at its start.
	JSON bool
	// Raw has File cut compressed data and archives at their newlines, where it would refuse them. It does not go with Shared.
	Raw bool
	// SkipBlank passes over records that have only blank lines. They keep their numbers, so the others keep their IDs.
	SkipBlank bool

	// Numbered gives each record of text the header stream.HeaderAt, and ends a block with its file. Records have no such header
	// where their number is not known: the later ranges of a shared file, and a block with lines of two files, which a
	// run still cuts if it began without Numbered.
	Numbered bool
	// Workers is how many handlers or processes work on the blocks at once. Blocks of files and of stdin then soon have a size that
	// gives each of them 16 blocks or more. 0: blocks grow slowly, to a 64th of the bytes before them.
	Workers int
	// BlockMax is the most that blocks grow to with Workers, in bytes, up to BlockBytesMax; less than 512 KiB counts as that. Set it only
	// if all that read the tap take blocks above RecordMax, as programs of mode each do. RecordMax then limits lines. It has no effect on
	// CSV, or with a RecordMax below the default.
	BlockMax int
	// Spread, with Block, makes blocks smaller where the workers of a cluster need that; nil: nothing does.
	Spread *Spread

	planned bool  // the tap keeps a planned size of blocks in its positions
	view    *view // has the files of a pass; nil: the disk has them
}

// Validate returns the first error, with the field's name.
func (c Config) Validate() error {
	switch {
	case c.RecordMax < 0:
		return fmt.Errorf("RecordMax: %d is negative", c.RecordMax)
	case c.Workers < 0:
		return fmt.Errorf("field Workers: %d is negative", c.Workers)
	case c.BlockMax < 0 || c.BlockMax > BlockBytesMax:
		return fmt.Errorf("BlockMax: %d is not from 0 to %d", c.BlockMax, BlockBytesMax)
	}
	return nil
}

// recordMax is the most a body may hold, in bytes.
func (c Config) recordMax() int { return cmp.Or(c.RecordMax, stream.RecordBytesMax) }

func (c Config) log() *slog.Logger { return cmp.Or(c.Log, slog.New(slog.DiscardHandler)) }

// scope says who sees the partitions of a tap, and whether they can be read again. Taps embed it.
type scope struct{ shared, replayable bool }

// Shared reports whether all nodes of the role see the same partitions; else they are this node's.
func (s scope) Shared() bool { return s.shared }

// Replayable reports whether Open reads again from a mark: else each start is a new generation, and
// marks are of no use.
func (s scope) Replayable() bool { return s.replayable }

// rule is how the tap cuts: lines, or else blocks in the given way.
func (c Config) rule(blocks cut) rule {
	r := rule{recordMax: c.recordMax()}
	if c.Block {
		r.cut = blocks
	}
	if r.cut == cutBlock && c.BlockBytes > 0 {
		r.cut, r.block = cutFixed, c.BlockBytes
	}
	if r.cut == cutBlock && c.planned {
		r.cut = cutPlanned
	}
	return r
}

// DataError says that a line of the input is too long for a record. Reading again does not help (exit 65).
type DataError struct {
	File      string // or what else is read
	Offset    int64  // of the line's first byte, in bytes
	RecordMax int    // bytes
}

func (e *DataError) Error() string {
	return fmt.Sprintf("%s: the line at byte %d is longer than %d bytes: raise record-max", e.File, e.Offset, e.RecordMax)
}

// ExitCode is EX_DATAERR of sysexits.h.
func (e *DataError) ExitCode() int { return 65 }

// EncodingError says that the input is text in UTF-16, of which lines cannot be cut; reading again does not help (exit 65).
type EncodingError struct{ File string }

func (e *EncodingError) Error() string {
	return fmt.Sprintf("%s is in UTF-16: convert it first, as with iconv -f UTF-16 -t UTF-8", e.File)
}

// ExitCode is EX_DATAERR of sysexits.h.
func (e *EncodingError) ExitCode() int { return 65 }

// inUTF16 reports whether a text begins with the mark of UTF-16, in either byte order (RFC 2781 section 3.2).
func inUTF16(text []byte) bool {
	return bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff"))
}

var newline = []byte{'\n'}

// source is a stream of bytes that a reader cuts.
type source interface {
	// read reads some bytes into p, at least one unless it returns an error; io.EOF ends it, errTurn
	// only the file, errAgain only what is pending.
	read(ctx context.Context, p []byte) (int, error)
	// take is told the bytes of the next record and returns the mark behind them, which is the
	// source's until the next call.
	take(p []byte) stream.Position
	// at names the byte behind all that was taken: its file, as a person calls it, and where in it.
	at() (name string, offset int64)
	close() error
}

// reader is the stream.Reader of all taps of text. Its buffer holds what is read and not yet
// returned, and, until the next call, what was returned last.
type reader struct {
	src    source
	rule   rule
	spread *Spread // nil: only the rule says where a record ends
	origin *Origin
	number *numbering // nil: records have no numbers

	json, raw, skipBlank bool // as in Config

	buf    []byte // [head:] is pending
	head   int
	before int64 // bytes of the partition before buf[head]
	ended  bool  // the source has
	damage error // why it has ended early; nil: it has not
	turn   bool  // what is pending is the rest of a file, and another follows
}

// lines makes the reader of a source that is no CSV.
func (c Config) lines(src source, r rule, before int64) *reader {
	made := &reader{src: src, rule: r, spread: c.Spread, origin: c.Origin, before: before}
	made.json, made.raw, made.skipBlank = c.JSON, c.Raw, c.SkipBlank
	if c.Numbered {
		made.number = newNumbering(c.view)
	}
	return made
}

// cutter makes the reader of any source.
func (c Config) cutter(src source, r rule, before int64) stream.Reader {
	if c.CSV {
		return c.rows(src, r, before)
	}
	return c.lines(src, r, before)
}

// Next returns the next record. Body and mark are the caller's until the next call.
func (r *reader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for {
		pending := r.buf[r.head:]
		if r.before == 0 {
			if err := r.checkText(pending); err != nil {
				return stream.Out{}, nil, err
			}
		}
		if err := r.checkJSON(pending); err != nil {
			return stream.Out{}, nil, err
		}
		n, ok := r.next(pending, r.ended || r.turn)
		switch {
		case !ok:
			name, offset := r.src.at()
			return stream.Out{}, nil, &DataError{File: name, Offset: offset, RecordMax: r.rule.recordMax}
		case n > 0:
			out := stream.Out{Body: bytes.TrimSuffix(pending[:n], newline)}
			if r.origin != nil {
				out.Header = r.origin.header(r.src.at())
			}
			if r.number != nil {
				if err := r.number.stamp(ctx, r.src, &out, n); err != nil {
					return stream.Out{}, nil, err
				}
			}
			r.head += n
			r.before += int64(n)
			if r.skipBlank && jsonl.Blank(out.Body) {
				return stream.Out{}, r.src.take(pending[:n]), stream.ErrGone
			}
			return out, r.src.take(pending[:n]), nil
		case r.ended:
			return stream.Out{}, nil, cmp.Or(r.damage, io.EOF)
		}
		r.turn = false
		if err := r.fill(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
}

// readMin is the least room that a read is offered, in bytes: what a pipe holds (pipe(7)).
const readMin = 64 << 10

// fill reads once.
func (r *reader) fill(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	pending := r.buf[r.head:]
	if in, ok := r.src.(*stdin); ok && in.plan != nil {
		r.rule.block = in.plan()
	}
	room := r.rule.room(len(pending), r.before)
	if cap(pending)-len(pending) < room {
		to := r.buf[:0]
		if cap(to) < len(pending)+room {
			to = make([]byte, 0, len(pending)+room)
		}
		r.buf, r.head = append(to, pending...), 0
	}
	end := len(r.buf)
	n, err := r.src.read(ctx, r.buf[end:end+room])
	r.buf = r.buf[:end+n]
	switch {
	case errors.Is(err, io.EOF):
		r.ended = true
	case errors.Is(err, errTurn):
		r.turn = true
	case errors.Is(err, errAgain):
		r.buf = r.buf[:r.head]
	case stream.ExitCode(err) == 65: // the whole lines before go out, though they fill no block
		r.buf = r.buf[:r.head+bytes.LastIndexByte(r.buf[r.head:], '\n')+1]
		r.ended, r.damage = true, err
	default:
		return err
	}
	return nil
}

// Done has nothing to do: a mark says all there is to know.
func (r *reader) Done(stream.Position, error) {}

// Close ends the reading.
func (r *reader) Close() error { return r.src.close() }
