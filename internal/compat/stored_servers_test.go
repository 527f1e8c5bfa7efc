package compat

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"weir/internal/servertest"
	"weir/internal/tier"
)

// TestStoredPositions finishes runs of earlier releases whose taps read from servers, and so checks the stored
// positions.
func TestStoredPositions(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	finishAll(t, []storedRun{
		{name: "s3", releases: releases[2:], lines: 60, prepare: serveS3},
		{name: "kafka", releases: releases[2:], lines: 60, prepare: serveKafka},
		{name: "table", releases: releases[2:], lines: 60, prepare: servePostgres, rows: true, stalled: true},
		{name: "query", releases: releases[2:], lines: 60, prepare: servePostgres, rows: true},
	})
}

// TestStoredObjectOwner starts over in a data directory whose numbered object has the release's mark. The new object must
// replace that one.
func TestStoredObjectOwner(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	const lines = 20
	for _, release := range inThisTier(releases[12:]) {
		t.Run(release, func(t *testing.T) {
			s := unpackResultFixture(t, release+"-s3-owner")
			serveS3(s)
			s.write("read.yaml", "pipeline: read\ngraph: in -> out\nroles: {in: {tap: {s3: 's3://bench/out/part-*'}}, out: {sink: stdout}}\n")
			checkEachLineOnce(t, s.run(currentBinary, "run", "read.yaml"), lines, byRelease)
			s.write("work.sh", s.read("work.sh")+"# edited\n")
			s.wait(s.start(currentBinary, runArgs...))
			checkEachLineOnce(t, s.run(currentBinary, "run", "read.yaml"), lines, byCurrent)
		})
	}
}

func serveS3(s *sandbox) {
	server := servertest.MinIO(s.t)
	restoreServer(s, server)
	s.env = server.Env()
}

func serveKafka(s *sandbox) {
	server := servertest.KafkaFake(s.t)
	restoreServer(s, server)
	s.env = []string{"BROKER=" + server.Addr}
}

// restoreServer restarts a server with the data files of the server that the release read from.
func restoreServer(s *sandbox, server *servertest.Server) {
	server.Kill()
	data := filepath.Join(server.Dir, "data")
	must(s.t, os.RemoveAll(data))
	must(s.t, os.CopyFS(data, os.DirFS(s.path("server"))))
	server.Start()
}

// servePostgres creates the fixture's table in a new server, and links the server's socket to the path that the
// release used.
func servePostgres(s *sandbox) {
	tier.Need(s.t, "psql")
	server := servertest.Postgres(s.t)
	s.run("psql", "-v", "ON_ERROR_STOP=1", "-f", "lines.sql", server.URL())
	_, port, err := net.SplitHostPort(server.Addr)
	must(s.t, err)
	must(s.t, os.Symlink(filepath.Join(server.Dir, ".s.PGSQL."+port), s.path(".s.PGSQL.5432")))
	s.env = []string{"PGUSER=weir", "PGPASSWORD=" + servertest.PostgresPassword}
}
