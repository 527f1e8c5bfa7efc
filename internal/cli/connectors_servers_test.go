package cli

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

	"weir/node/servertest"
)

// A serverPool has one server of each kind for many rigs, which must not kill or freeze it.
type serverPool struct {
	owner *testing.T

	mu      sync.Mutex
	servers map[string]*servertest.Server
}

// pooledT starts a server in one test, and ends it with another.
type pooledT struct {
	*testing.T
	owner *testing.T
}

func (t pooledT) Cleanup(f func()) { t.owner.Cleanup(f) }

// serverOf starts a server, unless the rig's pool has one of that kind.
func (r *rig) serverOf(kind string, start func(servertest.T) *servertest.Server) *servertest.Server {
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

// own puts the rig's table or stream in place of "lines", and its bucket in place of "bucket".
func (r *rig) own(text string) string {
	return strings.NewReplacer("lines", "lines"+r.suffix, "bucket", "bucket"+r.suffix).Replace(text)
}

// Each method below starts the server of a rig, and gives its nodes the password. It returns the keys that a tap and a sink have
// in common, and the test's own access. That connects anew for each use, since the server may have been killed meanwhile.

func (r *rig) redis() (keys string, connect func() rueidis.Client) {
	s := r.serverOf("redis", func(t servertest.T) *servertest.Server { return servertest.Redis(t, "--requirepass", redisPassword) })
	r.server, r.env = s, append(r.env, "PASSWORD="+redisPassword)
	return fmt.Sprintf("url: 'redis://:${PASSWORD}@%s', stream: %s", s.Addr, r.own("lines")), func() rueidis.Client {
		var c rueidis.Client
		r.waitFor("Redis to load its data", func() bool {
			c = servertest.RedisClient(r.t, fmt.Sprintf("redis://:%s@%s", redisPassword, s.Addr))
			return c.Do(r.t.Context(), c.B().Dbsize().Build()).Error() == nil
		})
		return c
	}
}

func (r *rig) postgres() (keys string, with func(func(*pgx.Conn) error)) {
	s := r.serverOf("postgres", servertest.Postgres)
	r.server, r.env = s, append(r.env, "PASSWORD="+servertest.PostgresPassword)
	return fmt.Sprintf("url: 'postgres://weir:${PASSWORD}@%s/postgres'", s.Addr), func(use func(*pgx.Conn) error) {
		c, err := pgx.Connect(r.t.Context(), s.URL())
		r.must(err)
		defer c.Close(r.t.Context())
		r.must(use(c))
	}
}

// s3 makes the bucket "bucket".
func (r *rig) s3() (connect func() *minio.Client) {
	s := r.serverOf("minio", func(t servertest.T) *servertest.Server { return servertest.MinIO(t) })
	s.Bucket(r.own("bucket"))
	r.server, r.env = s, append(r.env, s.Env()...)
	return s.S3
}

// A kafkaTopic is a new topic in one of the implementations.
type kafkaTopic struct {
	keys, name string
	brokers    []string
	login      []kgo.Opt
}

// kafka takes the names of servertest.EachKafka. Only kfake asks for a password.
func (r *rig) kafka(implementation string) (k kafkaTopic) {
	switch implementation {
	case "kfake":
		s := r.serverOf("kfake", func(t servertest.T) *servertest.Server { return servertest.KafkaFake(t, "-password", kafkaPassword) })
		r.server, r.env, k.brokers = s, append(r.env, "PASSWORD="+kafkaPassword), []string{s.Addr}
		k.login = []kgo.Opt{kgo.SASL(scram.Auth{User: "weir", Pass: kafkaPassword}.AsSha256Mechanism())}
		k.keys = "sasl: {mechanism: scram-sha-256, user: weir, password: '${PASSWORD}'}, "
	case "librdkafka":
		s := servertest.KafkaMock(r.t)
		r.server, r.volatile, k.brokers = s, true, []string{s.Addr}
	default:
		if k.brokers = servertest.RealKafka(); k.brokers == nil {
			r.t.Skip("WEIR_TEST_KAFKA names no broker")
		}
	}
	k.name = servertest.KafkaTopic(r.t, k.brokers, k.login...)
	k.keys += fmt.Sprintf("brokers: ['%s'], topic: %s", strings.Join(k.brokers, "', '"), k.name)
	return k
}

func (k kafkaTopic) connect(r *rig, options ...kgo.Opt) *kgo.Client {
	return servertest.KafkaClient(r.t, k.brokers, append(options, k.login...)...)
}

// A collector is an HTTP endpoint that stores what is posted to it. While it is frozen it still stores, but does not answer.
type collector struct {
	rig    *rig
	addr   string
	server *http.Server

	mu     sync.Mutex
	got    []arrival
	frozen chan struct{} // closed by Thaw; nil: not frozen
}

func (r *rig) collector() *collector {
	c := &collector{rig: r, addr: servertest.FreeAddr()}
	r.server, r.env = c, append(r.env, "PASSWORD="+httpPassword)
	c.Start()
	r.t.Cleanup(c.Kill)
	return c
}

func (c *collector) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, err := io.ReadAll(req.Body)
	if err != nil || req.Header.Get("Authorization") != "Bearer "+httpPassword {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	c.mu.Lock()
	c.got = append(c.got, arrival{strings.TrimSuffix(string(body), "\n"), req.Header.Get("Idempotency-Key")})
	frozen := c.frozen
	c.mu.Unlock()
	if frozen != nil {
		<-frozen
	}
}

func (c *collector) arrivals() []arrival {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.got
}

func (c *collector) Start() {
	l, err := net.Listen("tcp", c.addr)
	c.rig.must(err)
	c.server = &http.Server{Handler: c}
	go c.server.Serve(l) // Kill ends it.
}

func (c *collector) Kill() {
	c.server.Close()
	c.Thaw()
}

func (c *collector) Freeze() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.frozen = make(chan struct{})
}

func (c *collector) Thaw() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.frozen != nil {
		close(c.frozen)
		c.frozen = nil
	}
}
