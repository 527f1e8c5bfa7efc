package wire

import "encoding/binary"

// decoder reads the fields of a frame body from a byte slice. It fails with ErrShort if the body ends too early, with
// ErrLarge if a field exceeds its size limit, and with ErrBad if the body is malformed in another way.
//
// Errors are sticky: after the first one, every read returns a zero value. A caller can therefore decode all fields, and
// check for an error once at the end.
type decoder struct {
	buf []byte // the unread input
	err error
}

// fail records err unless there is an earlier error, and discards the remaining input.
func (d *decoder) fail(err error) {
	if d.err == nil {
		d.err = err
	}
	d.buf = nil
}

// finish returns the first error, or ErrBad if unread bytes remain.
func (d *decoder) finish() error {
	if d.err == nil && len(d.buf) > 0 {
		d.err = ErrBad
	}
	return d.err
}

func (d *decoder) readByte() byte {
	if len(d.buf) < 1 {
		d.fail(ErrShort)
		return 0
	}
	v := d.buf[0]
	d.buf = d.buf[1:]
	return v
}

func (d *decoder) readUint64() uint64 {
	if len(d.buf) < 8 {
		d.fail(ErrShort)
		return 0
	}
	v := binary.BigEndian.Uint64(d.buf)
	d.buf = d.buf[8:]
	return v
}

func (d *decoder) readUvarint() uint64 {
	if len(d.buf) > 0 && d.buf[0] < 0x80 { // fast path for the common single-byte value
		v := d.buf[0]
		d.buf = d.buf[1:]
		return uint64(v)
	}
	v, n := binary.Uvarint(d.buf)
	if n <= 0 {
		d.fail(ErrShort)
		return 0
	}
	d.buf = d.buf[n:]
	return v
}

func (d *decoder) readVarint() int64 {
	v, n := binary.Varint(d.buf)
	if n <= 0 {
		d.fail(ErrShort)
		return 0
	}
	d.buf = d.buf[n:]
	return v
}

// readBytes reads a length-prefixed byte string, and rejects a length above maxLen. The result aliases the input.
func (d *decoder) readBytes(maxLen int) []byte {
	n := d.readUvarint()
	if n > uint64(maxLen) {
		d.fail(ErrLarge)
		return nil
	}
	if n > uint64(len(d.buf)) {
		d.fail(ErrShort)
		return nil
	}
	v := d.buf[:n:n]
	d.buf = d.buf[n:]
	return v
}

func (d *decoder) readString(maxLen int) string { return string(d.readBytes(maxLen)) }

// appendLengthPrefixed appends the length of v as a uvarint, followed by v. It is the counterpart of readBytes and
// readString.
func appendLengthPrefixed[T string | []byte](b []byte, v T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}

func (d *decoder) readUint32() uint32 {
	if len(d.buf) < 4 {
		d.fail(ErrShort)
		return 0
	}
	v := binary.BigEndian.Uint32(d.buf)
	d.buf = d.buf[4:]
	return v
}
