package text

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
)

// inflater decompresses a stream if that begins as gzip or zstd does, and passes any other on as it is.
//
// A decoder does not survive a failed read, but a read of a pipe may time out and be repeated. So the decoder runs as a coroutine, which
// is suspended within its read.
type inflater struct {
	name string
	from readFunc

	decided bool
	out     bytes.Buffer // Until the format is decided, it is all that was read.
	err     error        // follows out

	resume func() (error, bool) // continues the decoder; nil: there is none
	stop   func()
	ctx    context.Context // of the call that has resumed it
}

func (z *inflater) read(ctx context.Context, p []byte) (n int, err error) {
	for !z.decided {
		n, err := z.from(ctx, p)
		if interrupted(ctx, err) {
			return 0, err
		}
		z.out.Write(p[:n])
		z.err = err
		z.decided = err != nil || !beginsMagic(z.out.Bytes())
		if f := formatOf(z.out.Bytes()); f != nil && f.unpacked {
			head := z.out
			z.out = bytes.Buffer{}
			z.decided = true
			z.resume, z.stop = iter.Pull(func(yield func(error) bool) { z.decode(f.name, &head, yield) })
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
		n, err = z.from(ctx, p)
	}
	if errors.Is(err, ErrNextFile) {
		*z = inflater{name: z.name, from: z.from}
	}
	return n, err
}

// decode fills out until it sets err. It yields nil if out is full or a read might wait, and the error of an interrupted read.
func (z *inflater) decode(kind string, head io.Reader, yield func(error) bool) {
	var failed error // The source is to blame, and not the data.
	rest := readerFunc(func(p []byte) (int, error) {
		for alive := failed == nil && (z.out.Len() == 0 || yield(nil)); alive; {
			n, err := z.from(z.ctx, p)
			if !interrupted(z.ctx, err) {
				if err != io.EOF {
					failed = err
				}
				return n, err
			}
			alive = yield(err)
		}
		failed = cmp.Or(failed, io.ErrClosedPipe)
		return 0, failed
	})
	u := newUnpacker(io.MultiReader(head, rest), z.name, kind)
	err := u.begin()
	defer u.Free()
	for buf := make([]byte, MinReadBytes); err == nil && (z.out.Len() < MaxReadBytes || yield(nil)); {
		var n int
		n, err = u.text.Read(buf)
		z.out.Write(buf[:n])
	}
	z.err = cmp.Or(failed, u.damaged(err))
}

func (z *inflater) close() {
	if z.stop != nil {
		z.stop()
	}
}
