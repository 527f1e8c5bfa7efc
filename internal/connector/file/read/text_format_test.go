package read_test

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"weir/internal/connector/file/read"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// No tap splits compressed data into lines. The error names the format and the remedy.
func TestFormats(t *testing.T) {
	dir := t.TempDir()
	for _, tc := range []struct{ name, content, want string }{
		{"a.xz", "\xfd7zXZ\x00\x00\x04", "has xz data, and weir decompresses only gzip and zstd: read it with tap: {sh: 'xz -dc PATH'}"},
		{"a.bz2", "BZh91AY&SY\x01", "has bzip2 data"},
		{"a.zip", "PK\x03\x04\x14", "has zip data"},
		{"a", "\x04\x22\x4d\x18\x64", "has lz4 data"},
		{"a.feather", "ARROW1\x00\x00\xff\xff", "has Arrow data, which weir does not read: convert it to Parquet, as with"},
		{"a.arrow", "\xff\xff\xff\xffx\x00\x00\x00\x10\x00\x00\x00", "pyarrow.ipc.open_stream(PATH)"},
		{"text.xz", "BZh9 is text\n", ""},
	} {
		path := taptest.WriteFile(t, dir, tc.name, tc.content)
		check := func(err error) {
			if !strings.Contains(taptest.ErrorMessage(err), tc.want) || (err == nil) != (tc.want == "") || err != nil && stream.ExitCode(err) != 65 {
				t.Errorf("%s: error %v, want %q", tc.name, err, tc.want)
			}
		}
		for _, cfg := range []text.Config{{}, {Shared: true}, {CSV: true}} {
			r, err := taptest.Open(t, taptest.Must(read.NewFileTap(path, cfg)), nil)
			if err == nil {
				_, _, err = taptest.ReadAll(r)
			}
			if tc.want != "" || !cfg.CSV {
				check(err)
			}
		}
		f := taptest.Must(os.Open(path))
		_, err := io.ReadAll(text.Decompress(f))
		check(errors.Join(err, f.Close()))
	}
}

func TestFormatOfAPipe(t *testing.T) {
	_, _, err := taptest.ReadAll(taptest.Must(taptest.Open(t, taptest.Must(text.Stdin(strings.NewReader("BZh91AY&SY\x01"), text.Config{})), nil)))
	if taptest.ErrorMessage(err) != "stdin has bzip2 data, not lines: decompress it first, as with bzip2 -dc" || stream.ExitCode(err) != 65 {
		t.Errorf("error %v", err)
	}
}
