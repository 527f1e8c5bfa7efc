package consensus

import "testing"

func TestPeekOmitsBacklog(t *testing.T) {
	for _, mib := range []int{0, 1} {
		withTestNetwork(t, func(t *testing.T, net *testNetwork) {
			lead := net.startWithBacklog(mib)
			conn, err := lead.Open(t.Context(), lead.node.ID, "", StreamWatch)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			s, err := Peek(conn)
			if err != nil || s.LogID != lead.State().LogID || len(s.Roster) != 1 || s.BacklogBytes() != 0 {
				t.Errorf("with a backlog of %d MiB: %+v, %v", mib, s, err)
			}
		})
	}
}
