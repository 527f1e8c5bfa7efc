package spec

import (
	"strings"
	"testing"
)

// Text that is copied from a web page may have a no-break space where a blank is needed.
func TestNoBreakSpaceIsNamed(t *testing.T) {
	_, err := Parse("p.yaml", []byte("pipeline:\u00a0p\ngraph: a -> b\n"), nil)
	if err == nil || !strings.Contains(err.Error(), "column 10 has a no-break space") {
		t.Errorf("the error is %v", err)
	}
}
