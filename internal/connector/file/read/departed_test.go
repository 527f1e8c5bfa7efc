package read

import (
	"slices"
	"testing"
)

func TestDepartedListKeepsNewest(t *testing.T) {
	var l departedList
	for size := range int64(5) {
		l = l.withFiles(3, Departed{size: size}, Departed{size: size})
	}
	if want := (departedList{{size: 2}, {size: 3}, {size: 4}}); !slices.Equal(l, want) {
		t.Errorf("got %v, want %v", l, want)
	}
}
