package systemtest

import (
	"fmt"
	"io"
	"testing"

	"github.com/minio/minio-go/v7"

	"weir/internal/servertest/miniotest"
	"weir/internal/tier"
)

// numberedLines is an endless io.ReaderAt of numbered lines of 128 bytes each.
type numberedLines struct{ line [128]byte }

func (n numberedLines) ReadAt(p []byte, offset int64) (int, error) {
	for at := 0; at < len(p); {
		copy(n.line[:], fmt.Sprintf("%0127d\n", (offset+int64(at))/128))
		at += copy(p[at:], n.line[(offset+int64(at))%128:])
	}
	return len(p), nil
}

// TestS3LargeObject has three nodes share the reading of a 1 GiB object that a wildcard matches.
func TestS3LargeObject(t *testing.T) {
	tier.In(t, tier.Figures)
	const size = 1 << 30
	server := miniotest.Start(t, "bucket")
	_, err := miniotest.Client(t, server).PutObject(t.Context(), "bucket", "logs/big", io.NewSectionReader(numberedLines{}, 0, size), size,
		minio.PutObjectOptions{DisableContentSha256: true})
	if err != nil {
		t.Fatal(err)
	}
	tc := newTestCluster(t, `
pipeline: p
graph: in -> out
roles:
  in:  {tap: {s3: 's3://bucket/logs/*'}, records: block, shared: true}
  out: {sink: discard}
`, "n1=in", "n2=in", "n3=in", "n4=out")
	tc.env = server.Env()
	for _, n := range tc.nodes[:3] {
		n.start()
	}
	tc.awaitStatus("three readers", hasLiveVoters(3))
	tc.nodes[3].start()
	st := tc.awaitStatus("the end of the run", isFinished)
	if got := st.Pipelines[0].LinesOut; got != size/128 {
		t.Errorf("%d lines arrived, want %d", got, size/128)
	}
	blocks, all := make(map[string]uint64), uint64(0)
	for _, r := range st.Roles {
		if r.Role == "in" {
			blocks[r.Node], all = r.RecordsTotal, all+r.RecordsTotal
		}
	}
	for _, n := range tc.nodes[:3] {
		percent := 100 * blocks[n.name] / max(all, 1)
		t.Logf("%s: %d MiB at most, %d%% of the blocks", n.name, n.peakRSS()>>20, percent)
		tier.AtMost(t, "MiB of a node that reads a large object", n.peakRSS()>>20, maxOutageRSSMiB)
		tier.AtLeast(t, "percent of a large object that one of three nodes reads", percent, 20)
	}
}
