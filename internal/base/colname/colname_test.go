package colname

import (
	"strings"
	"testing"
)

func TestRespell(t *testing.T) {
	for _, c := range []struct{ columns, names, want string }{
		{"ID Amount", "amount", "ID amount"},
		{"ID Größe", "id größe other", "id größe"},
		{"ID id", "id", "ID id"},
		{"ID", "id ID", "ID"},
		{"ID", "id Id", "id"},
		{"ID Id", "id ID", "ID id"},
		{"ID x Id", "id", `has the columns "ID" and "Id", which both match "id": write one of them exactly`},
	} {
		columns := strings.Fields(c.columns)
		respelled, err := Respell(columns, strings.Fields(c.names))
		got := strings.Join(respelled, " ")
		if err != nil {
			got = err.Error()
		}
		if got != c.want || strings.Join(columns, " ") != c.columns {
			t.Errorf("%q for %q: got %q and left %q, want %q", c.columns, c.names, got, columns, c.want)
		}
	}
}
