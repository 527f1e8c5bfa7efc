package systemtest

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/minio/minio-go/v7"
	"github.com/redis/rueidis"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"weir/internal/servertest"
	"weir/internal/servertest/kafkatest"
	"weir/internal/servertest/miniotest"
	"weir/internal/servertest/redistest"
	"weir/internal/tier"
)

// A serverPool shares one server of each kind among many connectorRigs, which therefore must not kill or freeze it.
type serverPool struct {
	owner *testing.T // the test at whose end the servers stop

	mu      sync.Mutex
	servers map[string]*servertest.Server
}

// A pooledT lets one test start a server whose cleanup is deferred to the end of another test.
type pooledT struct {
	*testing.T
	owner *testing.T
}

func (t pooledT) Cleanup(f func()) { t.owner.Cleanup(f) }

// getServer returns the pool's server of the given kind, starting it if necessary. Without a pool it always starts one.
func (r *connectorRig) getServer(kind string, start func(servertest.T) *servertest.Server) *servertest.Server {
	if r.pool == nil {
		return start(r.t)
	}
	r.pool.mu.Lock()
	defer r.pool.mu.Unlock()
	if r.pool.servers[kind] == nil {
		r.pool.servers[kind] = start(pooledT{r.t, r.pool.owner})
	}
	return r.pool.servers[kind]
}

// withSuffix appends the rig's suffix to the table or stream name "lines" and to the bucket name "bucket" in text.
func (r *connectorRig) withSuffix(text string) string {
	return strings.NewReplacer("lines", "lines"+r.suffix, "bucket", "bucket"+r.suffix).Replace(text)
}

// Each method below starts the server for a rig, and passes its password to the nodes. It returns the YAML keys that a
// tap and a sink have in common, and a function through which the test accesses the server. That function reconnects
// for each use, since the server may have been killed in the meantime.

func (r *connectorRig) startRedis() (keys string, connect func() rueidis.Client) {
	s := r.getServer("redis", func(t servertest.T) *servertest.Server { return servertest.Redis(t, "--requirepass", redisPassword) })
	r.server, r.env = s, append(r.env, "PASSWORD="+redisPassword)
	return fmt.Sprintf("url: 'redis://:${PASSWORD}@%s', stream: %s", s.Addr, r.withSuffix("lines")), func() rueidis.Client {
		var c rueidis.Client
		r.waitFor("Redis to load its data", func() bool {
			c = redistest.Client(r.t, fmt.Sprintf("redis://:%s@%s", redisPassword, s.Addr))
			return c.Do(r.t.Context(), c.B().Dbsize().Build()).Error() == nil
		})
		return c
	}
}

func (r *connectorRig) startPostgres() (keys string, with func(func(*pgx.Conn) error)) {
	s := r.getServer("postgres", servertest.Postgres)
	r.server, r.env = s, append(r.env, "PASSWORD="+servertest.PostgresPassword)
	return fmt.Sprintf("url: 'postgres://weir:${PASSWORD}@%s/postgres'", s.Addr), func(use func(*pgx.Conn) error) {
		c, err := pgx.Connect(r.t.Context(), s.URL())
		r.must(err)
		defer c.Close(r.t.Context())
		r.must(use(c))
	}
}

// startS3 also creates the rig's bucket.
func (r *connectorRig) startS3() (connect func() *minio.Client) {
	s := r.getServer("minio", func(t servertest.T) *servertest.Server { return servertest.MinIO(t) })
	miniotest.CreateBucket(r.t, s, r.withSuffix("bucket"))
	r.server, r.env = s, append(r.env, s.Env()...)
	return func() *minio.Client { return miniotest.Client(r.t, s) }
}

// A kafkaTopic is a new topic in one of the Kafka implementations that the tests use.
type kafkaTopic struct {
	keys, name string
	brokers    []string
	login      []kgo.Opt
}

// startKafka accepts the implementation names of servertest.EachKafka. Only kfake requires a password.
func (r *connectorRig) startKafka(implementation string) (k kafkaTopic) {
	switch implementation {
	case "kfake":
		s := r.getServer("kfake", func(t servertest.T) *servertest.Server { return servertest.KafkaFake(t, "-password", kafkaPassword) })
		r.server, r.env, k.brokers = s, append(r.env, "PASSWORD="+kafkaPassword), []string{s.Addr}
		k.login = []kgo.Opt{kgo.SASL(scram.Auth{User: "weir", Pass: kafkaPassword}.AsSha256Mechanism())}
		k.keys = "sasl: {mechanism: scram-sha-256, user: weir, password: '${PASSWORD}'}, "
	case "librdkafka":
		s := servertest.KafkaMock(r.t)
		r.server, r.volatile, k.brokers = s, true, []string{s.Addr}
	default:
		if k.brokers = servertest.RealKafka(); k.brokers != nil {
			break
		}
		if tier.Running != tier.E2E && tier.Running != tier.Soak {
			r.t.Skip("Apache Kafka runs in another tier: make e2e")
		}
		k.brokers = []string{servertest.KafkaApache(r.t, nil).Addr}
	}
	k.name = kafkatest.NewTopic(r.t, k.brokers, k.login...)
	k.keys += fmt.Sprintf("brokers: ['%s'], topic: %s", strings.Join(k.brokers, "', '"), k.name)
	return k
}

func (k kafkaTopic) connect(r *connectorRig, options ...kgo.Opt) *kgo.Client {
	return kafkatest.Client(r.t, k.brokers, append(options, k.login...)...)
}

// An httpCollector is an HTTP endpoint that stores what is posted to it. While it is frozen, it stores requests but
// does not respond.
type httpCollector struct {
	rig    *connectorRig
	addr   string
	server *http.Server

	mu       sync.Mutex
	received []storedLine
	frozen   chan struct{} // closed by Thaw; nil if not frozen
}

func (r *connectorRig) startHTTPCollector() *httpCollector {
	c := &httpCollector{rig: r, addr: servertest.FreeAddr()}
	r.server, r.env = c, append(r.env, "PASSWORD="+httpPassword)
	c.Start()
	r.t.Cleanup(c.Kill)
	return c
}

func (c *httpCollector) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, err := io.ReadAll(req.Body)
	if err != nil || req.Header.Get("Authorization") != "Bearer "+httpPassword {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	c.mu.Lock()
	c.received = append(c.received, storedLine{strings.TrimSuffix(string(body), "\n"), req.Header.Get("Idempotency-Key")})
	frozen := c.frozen
	c.mu.Unlock()
	if frozen != nil {
		<-frozen
	}
}

func (c *httpCollector) arrivals() []storedLine {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.received
}

func (c *httpCollector) Start() {
	l, err := net.Listen("tcp", c.addr)
	c.rig.must(err)
	c.server = &http.Server{Handler: c}
	go c.server.Serve(l) // exits after Kill
}

func (c *httpCollector) Kill() {
	c.server.Close()
	c.Thaw()
}

func (c *httpCollector) Freeze() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.frozen = make(chan struct{})
}

func (c *httpCollector) Thaw() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.frozen != nil {
		close(c.frozen)
		c.frozen = nil
	}
}
