package assemble

import (
	"testing"

	"weir/topology"
)

func TestOtherFramingIsAnEditOnlyIfTheRoleNeedsIt(t *testing.T) {
	logged := topology.Role{Name: "work", Records: "line"}
	for _, c := range []struct {
		inFile topology.Role
		want   bool
	}{
		{logged, false},
		{topology.Role{Name: "work", Records: "block", FlexibleFraming: true}, false},
		{topology.Role{Name: "work", Records: "block"}, true},
	} {
		if got := isEditOf(c.inFile, logged); got != c.want {
			t.Errorf("%+v is an edit: got %v, want %v", c.inFile, got, c.want)
		}
	}
}
