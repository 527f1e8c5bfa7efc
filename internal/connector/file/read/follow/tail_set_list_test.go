package follow

import (
	"slices"
	"testing"

	"weir/internal/base/varint"
)

func FuzzFollowedFiles(f *testing.F) {
	f.Add("logs/a.log", "\xff\x7f")
	f.Fuzz(func(t *testing.T, name, rest string) {
		list := string(varint.AppendBytes([]byte{7}, name)) + rest
		version, names := FollowedFiles(OffsetStore{format: FormatGlob, entries: map[string]string{keyFileList: list}}.encode())
		if version != 7 || slices.Index(names, name) != 0 {
			t.Errorf("version %d with %q, want 7 with %q first", version, names, name)
		}
	})
}
