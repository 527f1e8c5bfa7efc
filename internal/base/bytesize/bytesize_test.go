package bytesize

import (
	"testing"
)

func TestByteSize(t *testing.T) {
	for text, want := range map[string]int64{"1": 1, "65536": 1 << 16, "64KiB": 1 << 16, "4MiB": 4 << 20, "4 MiB": 4 << 20, "+1": 1, "1GiB": 1 << 30} {
		var s Bytes
		if err := s.Set(text); err != nil || int64(s) != want {
			t.Errorf("Set(%s): %d, %v; want %d", text, s, err, want)
		}
		var again Bytes
		if err := again.Set(s.String()); err != nil || again != s {
			t.Errorf("%s was written as %s, which reads as %d, %v", text, s, again, err)
		}
	}
	for _, text := range []string{"", "0", "-1", "x", "MiB", "4MB", "4KiBMiB", "1.5MiB", "9223372036854775807KiB", "99999999999999999999"} {
		var s Bytes
		if err := s.Set(text); err == nil {
			t.Errorf("Set(%q) = %d, want an error", text, s)
		}
	}
}
