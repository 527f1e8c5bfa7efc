package pqfile

import (
	"errors"
	"io"
	"reflect"

	"github.com/parquet-go/parquet-go/encoding/thrift"
)

// UnmarshalThrift decodes the start of data into dst, and returns the number of bytes consumed. The decoded fields may
// point into data.
func UnmarshalThrift(data []byte, dst any) (_ int, err error) {
	defer RecoverAsError(&err)
	r := &boundedThriftReader{BytesReader: new(thrift.CompactProtocol).NewReaderFromBytes(data), data: data}
	err = thrift.NewDecoder(r).Decode(dst)
	return r.BytesRead(), err
}

// maxListLength limits the length of any list in the metadata, such as the list of row groups.
const maxListLength = 1 << 18

// boundedThriftReader rejects an implausibly long list before the decoder allocates memory for it.
type boundedThriftReader struct {
	thrift.BytesReader
	data []byte // the entire input
}

func (r *boundedThriftReader) ReadList() (thrift.List, error) {
	list, err := r.BytesReader.ReadList()
	if int(list.Size) > min(maxListLength, len(r.data)-r.BytesRead()) { // Each element takes at least one byte.
		return thrift.List{}, io.ErrUnexpectedEOF
	}
	return list, err
}

// Discard forwards to the underlying reader, whose own Discard the embedded interface does not expose. The decoder needs
// this method to skip unknown fields.
func (r *boundedThriftReader) Discard(n int) (int, error) {
	return r.BytesReader.(interface{ Discard(int) (int, error) }).Discard(n)
}

// RawStruct is a Thrift struct that stays in its compact encoding. It implements thrift.Value, and is "" if it is absent.
type RawStruct string

func (RawStruct) Type() thrift.Type { return thrift.STRUCT }

func (RawStruct) NullFunc() thrift.NullFunc {
	return func(v reflect.Value) bool { return v.Len() == 0 }
}

func (RawStruct) EncodeFunc(thrift.EncodeFuncCache) thrift.EncodeFunc {
	return func(w thrift.Writer, v reflect.Value, _ thrift.Flags) error {
		_, err := io.WriteString(w.Writer(), v.String())
		return err
	}
}

func (RawStruct) DecodeFunc(cache thrift.DecodeFuncCache) thrift.DecodeFunc {
	skipFields := thrift.DecodeFuncFor[struct{}](cache)
	return func(r thrift.Reader, v reflect.Value, flags thrift.Flags) error {
		input, ok := r.(*boundedThriftReader)
		if !ok {
			return errors.New("only unmarshalThrift can decode a rawStruct")
		}
		start := input.BytesRead()
		if err := skipFields(r, reflect.ValueOf(new(struct{})).Elem(), flags); err != nil {
			return err
		}
		v.SetString(string(input.data[start:input.BytesRead()]))
		return nil
	}
}
