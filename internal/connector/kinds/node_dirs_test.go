package kinds

import "testing"

func TestEachKindDeclaresWhatItKeeps(t *testing.T) {
	taps := Taps.names(func(i int) bool { return Taps[i].nodeDirs == nil })
	sinks := Sinks.names(func(i int) bool { return Sinks[i].nodeDirs == nil })
	if len(taps)+len(sinks) > 0 {
		t.Errorf("the taps %q and the sinks %q do not declare their files for a backup: call keeps on their rows", taps, sinks)
	}
}
