package filepos

import (
	"slices"
	"testing"
)

func TestDepartedListKeepsNewest(t *testing.T) {
	var l DepartedList
	for size := range int64(5) {
		l = l.WithFiles(3, Departed{Size: size}, Departed{Size: size})
	}
	if want := (DepartedList{{Size: 2}, {Size: 3}, {Size: 4}}); !slices.Equal(l, want) {
		t.Errorf("got %v, want %v", l, want)
	}
}
