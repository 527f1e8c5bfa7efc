package text

import (
	"bytes"
	"fmt"

	"weir/stream"
)

// BadDataErrorf returns an error for input that cannot be turned into records. Reading it again would not help, so the
// error makes weir exit with 65, the code for bad data (EX_DATAERR in sysexits.h).
func BadDataErrorf(format string, args ...any) error {
	return badDataError{fmt.Errorf(format, args...)}
}

type badDataError struct{ error }

// ExitCode returns EX_DATAERR from sysexits.h.
func (badDataError) ExitCode() int { return 65 }

// DataError reports one particular kind of bad data: a line that is longer than the setting "record-max" allows. Reading
// it again would not help, so the exit code is 65.
type DataError struct {
	File      string // the name of the file or other input
	Offset    int64  // the byte offset at which the line starts
	RecordMax int    // the limit, in bytes
}

func (e *DataError) Error() string {
	return fmt.Sprintf("%s: the line at byte %d is longer than %d bytes: raise record-max", e.File, e.Offset, e.RecordMax)
}

// ExitCode returns EX_DATAERR from sysexits.h.
func (e *DataError) ExitCode() int { return 65 }

// EncodingError reports that the input is in UTF-16, but the tap lacks the key "encoding", without which it cannot split
// such input into lines. Reading it again would not help, so the exit code is 65.
type EncodingError struct{ File string }

func (e *EncodingError) Error() string {
	return fmt.Sprintf("%s is in UTF-16: set encoding: utf-16 on its tap, or convert it first, as with iconv -f UTF-16 -t UTF-8", e.File)
}

// ExitCode returns EX_DATAERR from sysexits.h.
func (e *EncodingError) ExitCode() int { return 65 }

// HasUTF16BOM reports whether text starts with a UTF-16 byte order mark, in either byte order (RFC 2781 section 3.2).
func HasUTF16BOM(text []byte) bool {
	return bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff"))
}

// resetError wraps stream.ErrReset with a reason. A tap returns that error when it cannot reproduce the records after
// a stored position, for example because a file was replaced. weir then starts a new generation.
type resetError struct{ reason string }

func (e *resetError) Error() string { return e.reason }

func (e *resetError) Unwrap() error { return stream.ErrReset }

// ResetErrorf returns a resetError with a formatted reason.
func ResetErrorf(format string, args ...any) error { return &resetError{fmt.Sprintf(format, args...)} }
