package recent

import "testing"

// A journal retains the most recent values, and counts those that it has dropped.
func TestValuesRetainsNewestValues(t *testing.T) {
	j := New[int](8)
	_, _, next, more := j.After(0)
	for i := range 20 {
		j.Add(i)
	}
	<-more
	vs, missed, next, more := j.After(next)
	if len(vs) == 0 || len(vs) > 8 || vs[len(vs)-1] != 19 || int(missed)+len(vs) != 20 || next != 20 {
		t.Errorf("%d, %d missed, then %d", vs, missed, next)
	}
	select {
	case <-more:
		t.Error("there is no more")
	default:
	}
	if vs, missed, _, _ := j.After(next); len(vs) != 0 || missed != 0 {
		t.Errorf("again %d, %d missed", vs, missed)
	}
}
