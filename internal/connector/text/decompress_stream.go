package text

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
)

// A streamDecompressor decompresses a stream, such as standard input, if it starts with the magic number of gzip or
// zstd. Any other stream is passed through unchanged.
//
// A read from a pipe may time out and be repeated, but the gzip and zstd decoders cannot continue after a failed read.
// The decoder therefore runs as a coroutine (see iter.Pull). When a read is interrupted, the coroutine is suspended
// inside that read, and the decoder never sees the error.
type streamDecompressor struct {
	name      string   // names the input in errors
	readInput readFunc // reads the raw input, like io.Reader.Read but with a context

	formatKnown bool
	out         bytes.Buffer // pending output; until the format is known, everything that was read
	err         error        // returned once out is drained

	resume func() (error, bool) // runs the decoder coroutine until it yields, and returns the yielded error; nil if there is no coroutine
	stop   func()               // ends the coroutine; nil if there is none
	ctx    context.Context      // the context of the read that last resumed the coroutine
}

// read returns the decompressed text. The input may consist of several files, between which readInput returns
// ErrNextFile. The format is detected again for each file.
func (z *streamDecompressor) read(ctx context.Context, p []byte) (n int, err error) {
	for !z.formatKnown {
		n, err := z.readInput(ctx, p)
		if isInterrupted(ctx, err) {
			return 0, err
		}
		z.out.Write(p[:n])
		z.err = err
		// More bytes are needed only while those so far could be the start of a magic number.
		z.formatKnown = err != nil || !isPartialCompressionMagic(z.out.Bytes())
		// If the stream is compressed, start the decoder, and give it the bytes that were already read.
		if f := detectBinaryFormat(z.out.Bytes()); f != nil && f.canDecompress {
			head := z.out
			z.out = bytes.Buffer{}
			z.formatKnown = true
			z.resume, z.stop = iter.Pull(func(yield func(error) bool) { z.runDecoder(f.name, &head, yield) })
		}
	}
	if z.out.Len() == 0 && z.resume != nil {
		z.ctx = ctx
		if err, _ := z.resume(); err != nil {
			return 0, err
		}
	}
	switch {
	case z.out.Len() > 0:
		return z.out.Read(p)
	case z.err != nil:
		err = z.err
	default:
		n, err = z.readInput(ctx, p)
	}
	if errors.Is(err, ErrNextFile) {
		*z = streamDecompressor{name: z.name, readInput: z.readInput}
	}
	return n, err
}

// runDecoder is the body of the coroutine. It appends to z.out until the stream ends or fails, and then sets z.err.
// head has the bytes that were read to detect the format.
//
// The coroutine yields nil when z.out has reached MaxReadBytes, and also before a read that might block, if z.out has
// data. When a read is interrupted, it yields that read's error.
func (z *streamDecompressor) runDecoder(compression string, head io.Reader, yield func(error) bool) {
	var inputErr error // a failure to read the input, as opposed to corrupt data
	input := readerAdapter(func(p []byte) (int, error) {
		// Hand over any pending output first, and then repeat the read until it is not interrupted. yield returns false once the
		// decompressor is closed.
		for keepReading := inputErr == nil && (z.out.Len() == 0 || yield(nil)); keepReading; {
			n, err := z.readInput(z.ctx, p)
			if !isInterrupted(z.ctx, err) {
				if err != io.EOF {
					inputErr = err
				}
				return n, err
			}
			keepReading = yield(err)
		}
		// An earlier read has failed, or the decompressor was closed. In both cases, an error makes the decoder stop.
		inputErr = cmp.Or(inputErr, io.ErrClosedPipe)
		return 0, inputErr
	})
	dec := newFileDecoder(io.MultiReader(head, input), z.name, compression)
	err := dec.initDecompressor()
	defer dec.Free()
	for buf := make([]byte, MinReadBytes); err == nil && (z.out.Len() < MaxReadBytes || yield(nil)); {
		var n int
		n, err = dec.decompressed.Read(buf)
		z.out.Write(buf[:n])
	}
	decodeErr := dec.wrapCorruption(err)
	z.err = cmp.Or(inputErr, decodeErr)
}

func (z *streamDecompressor) close() {
	if z.stop != nil {
		z.stop()
	}
}
