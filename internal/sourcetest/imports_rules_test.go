package sourcetest

// importRules lists, for each package of this module, the other packages that it may import. The rules keep all imports
// pointing in one direction. A test fails on any import that is not listed, so a new package needs a row.
//
// If two packages need the same thing, it is either a basic concept that belongs in topology, or really two things.
const importRules = `
internal/base/*                          <-
.                                        <- internal/assemble, internal/cli, internal/connector/drivers, internal/pipefile, internal/plan, internal/plan/rerun, internal/run, internal/specfile, node, stream, topology
bench                                    <- bench/internal/driver
bench/failover, bench/links, bench/nexmark, bench/queues, bench/sick <- bench/internal/driver
bench/internal/driver                    <-
bench/loop                               <-
cmd/node, cmd/weir, cmd/weir-sim         <- internal/cli
consensus                                <- consensus/internal/logstore, consensus/internal/raftnode, consensus/internal/wire, consensus/state, topology
consensus/internal/logstore              <- consensus/state
consensus/internal/raftnode              <- consensus/internal/logstore, consensus/internal/wire, consensus/state, topology
consensus/internal/wire                  <-
consensus/state                          <- internal/record/sendsplit, topology
examples/library                         <- .
examples/users                           <-
gossip                                   <- topology
internal/assemble                        <- consensus/state, internal/connector, internal/connector/*, internal/jobs, internal/pipefile, internal/plan, internal/plan/rerun, internal/project, internal/project/environment, internal/roleconfig, internal/ship, internal/state/*, internal/step, internal/step/window, internal/whole, internal/worker, internal/worker/function, internal/worker/readwatch, internal/worker/workerconfig, stream, stream/datapath, topology
internal/assemble/cmdchain               <- internal/connector/text, internal/worker, internal/worker/workerconfig, stream
internal/cli                             <- internal/assemble, internal/assemble/cmdchain, internal/cli/benchmark, internal/cluster/logbuffer, internal/connector, internal/connector/*, internal/dead, internal/pipefile, internal/plan, internal/plan/rerun, internal/run, internal/run/*, internal/ship, internal/specfile, node, node/api, sim/simcmd, topology
internal/cli/benchmark                   <- node, node/api, stream, topology
internal/cluster/logbuffer               <-
internal/cluster/positionfile            <- consensus/state
internal/cli/clitest, internal/compat, internal/project, internal/servertest, internal/sourcetest, internal/systemtest, internal/tier, internal/tier/orcheck <-
internal/connector                       <- internal/connector/csv, internal/connector/filetable, internal/connector/text, stream, topology
internal/connector/csv                   <- internal/expr/parse
internal/connector/deadrow               <- internal/connector/parquet, internal/connector/text, internal/dead
internal/connector/drivers               <- internal/connector/*
internal/connector/file                  <- internal/connector, internal/connector/file/*, internal/connector/parquet, internal/connector/parquet/coltype, internal/connector/parquet/pqfile, internal/connector/parquet/pqslice, internal/connector/text, internal/ship/largefile, stream
internal/connector/file/diskio, internal/connector/file/textformat <- stream
internal/connector/file/logrotate        <- internal/connector/text
internal/connector/file/perinput         <- internal/connector, internal/connector/file/*, internal/connector/filetable, internal/connector/parquet/pqfile, internal/connector/text, stream
internal/connector/file/perrecord        <- internal/connector, internal/connector/file/diskio, internal/connector/file/textformat, internal/connector/filetable, internal/connector/store, internal/ship/largefile, stream
internal/connector/file/publish          <- internal/connector/file/diskio, internal/connector/filetable
internal/connector/file/read             <- internal/connector, internal/connector/file/logrotate, internal/connector/file/perinput, internal/connector/file/read/*, internal/connector/filetable, internal/connector/parquet, internal/connector/text, internal/ship/largefile, stream
internal/connector/file/read/filecatalog <- internal/connector/file/read/filepos
internal/connector/file/read/filelist    <- internal/connector/file/logrotate, internal/connector/file/read/filepos, internal/connector/filetable, internal/connector/text, stream
internal/connector/file/read/filepos     <- internal/connector/parquet, internal/connector/text, stream
internal/connector/file/read/follow      <- internal/connector, internal/connector/file/logrotate, internal/connector/file/read/*, internal/connector/text, stream
internal/connector/file/read/inputfile   <- internal/connector, internal/connector/csv, internal/connector/file/read/filelist, internal/connector/file/read/filepos, internal/connector/parquet, internal/connector/text, stream
internal/connector/file/read/readhistory <- internal/connector/file/read/filelist, internal/connector/file/read/filepos, internal/connector/text
internal/connector/file/csvrows          <- internal/connector, internal/connector/file/textformat
internal/connector/file/write            <- internal/connector, internal/connector/file/csvrows, internal/connector/file/diskio, internal/connector/file/publish, internal/connector/file/textformat, internal/connector/filetable, internal/connector/store, stream
internal/connector/filetable, internal/connector/taptest <-
internal/connector/generate              <- internal/connector, internal/connector/file/read/filepos, internal/connector/text, stream, topology
internal/connector/http                  <- internal/connector, internal/connector/store, internal/connector/text, internal/worker/endpoint, stream
internal/connector/jobs                  <- consensus/state, internal/connector, internal/jobs, stream, topology
internal/connector/kafka                 <- internal/connector, internal/connector/filetable, internal/connector/kafka/kafkaconfig, internal/connector/store, internal/connector/text, stream
internal/connector/kafka/kafkaconfig     <- internal/connector, stream, topology
internal/connector/kinds                 <- internal/connector, internal/connector/*, stream
internal/connector/parquet               <- internal/connector, internal/connector/parquet/coltype, internal/connector/parquet/pqfile, internal/connector/parquet/pqslice, internal/connector/text
internal/connector/parquet/coltype       <- internal/connector
internal/connector/parquet/pqfile        <- internal/connector/parquet/coltype, internal/connector/text, stream
internal/connector/parquet/pqslice       <- internal/connector, internal/connector/parquet/coltype, internal/connector/parquet/pqfile, internal/connector/text
internal/connector/postgres              <- internal/connector, internal/connector/parquet/coltype, internal/connector/postgres/postgresconfig, internal/connector/store, internal/connector/table, internal/connector/text, internal/expr/jq, stream
internal/connector/postgres/postgresconfig <- internal/connector, internal/connector/table, internal/connector/text, stream
internal/connector/program               <- internal/connector, internal/connector/text, internal/worker, internal/worker/workerconfig, stream
internal/connector/redis                 <- internal/connector, internal/connector/redis/redisconfig, internal/connector/store, internal/connector/text, stream
internal/connector/redis/redisconfig     <- internal/connector, stream
internal/connector/s3                    <- internal/connector, internal/connector/file, internal/connector/file/*, internal/connector/s3/s3config, internal/connector/store, internal/ship/largefile, stream
internal/connector/s3/s3config           <- internal/connector, internal/connector/file, internal/connector/file/perrecord, stream
internal/connector/sample                <- internal/connector, stream
internal/connector/sqlite                <- internal/connector, internal/connector/sqlite/sqliteconfig, internal/connector/store, internal/connector/table, internal/expr/jq, stream
internal/connector/sqlite/sqliteconfig   <- internal/connector, internal/connector/table, stream
internal/connector/stdio                 <- internal/connector, internal/connector/file/write, internal/connector/text, internal/record/docbuffer, internal/worker/filedoc, stream
internal/connector/store                 <- stream
internal/connector/store/storetest       <-
internal/connector/table                 <- internal/connector, internal/connector/parquet/coltype, internal/connector/store, internal/expr/jq, stream
internal/connector/text                  <- internal/connector/csv, internal/connector/filetable, internal/expr/pattern, stream
internal/dead                            <- stream/wire
internal/dead/forkplan                   <- internal/dead, stream, stream/receive, topology
internal/expr/jq, internal/expr/parse    <- internal/expr/pattern
internal/expr/pattern                    <-
internal/fault                           <- internal/connector/file/diskio
internal/jobs                            <- consensus/state, internal/jobs/admit, stream, topology
internal/jobs/admit                      <- stream/datapath, topology
internal/page, internal/ship             <- topology
internal/pipefile                        <- internal/connector, internal/connector/*, internal/expr/jq, internal/pipefile/casefile, internal/pipefile/roleversion, internal/project, internal/step, internal/step/kind, internal/step/window, internal/worker/function, internal/worker/workerconfig, topology
internal/pipefile/casefile               <- internal/expr/jq
internal/pipefile/roleversion            <-
internal/plan                            <- internal/connector, internal/connector/csv, internal/connector/kinds, internal/connector/parquet/pqslice, internal/connector/text, internal/pipefile, internal/step, internal/step/lookup, internal/step/window, internal/worker/callfilter, internal/worker/function, internal/worker/workerconfig, stream, stream/datapath, topology
internal/plan/rerun                      <- internal/connector, internal/connector/kinds, internal/connector/text, internal/pipefile, internal/pipefile/roleversion, internal/plan, internal/step, internal/step/window, topology
internal/project/environment             <- internal/project, internal/ship
internal/record/sendsplit                <- topology
internal/roleconfig                      <- consensus/state, internal/connector, internal/connector/filetable, internal/state/shardhost, internal/worker/readwatch, stream, stream/datapath, topology
internal/run                             <- internal/assemble, internal/connector/kinds, internal/connector/text, internal/plan, internal/run/runmonitor, internal/run/ssh, internal/run/supervisor, internal/specfile, node, node/api, topology
internal/run/datadir                     <- consensus, consensus/state, internal/assemble, internal/cluster/positionfile, internal/connector, internal/connector/deadrow, internal/connector/file/perinput, internal/connector/file/publish, internal/connector/filetable, internal/connector/kinds, internal/dead, internal/pipefile, internal/pipefile/roleversion, internal/plan, internal/plan/rerun, internal/run/runmonitor, internal/state/cachestore, internal/state/upsertcheck, node, node/api, stream, topology
internal/run/dryrun                      <- internal/assemble, internal/connector, internal/connector/kinds, internal/pipefile, internal/plan, internal/run, internal/ship/largefile, internal/worker/callfilter, node, node/api, stream, stream/datapath, topology
internal/run/pipe                        <- internal/assemble/cmdchain, internal/connector/file/diskio, internal/connector/file/textformat, internal/connector/file/write, internal/connector/kinds, internal/connector/text, internal/pipefile, internal/run, internal/run/runmonitor, internal/specfile, internal/worker/workerconfig, node, stream, topology
internal/run/runmonitor                  <- node/api
internal/run/session                     <- internal/assemble, internal/connector, internal/connector/file/*, internal/connector/filetable, internal/connector/kinds, internal/dead, internal/dead/forkplan, internal/pipefile, internal/plan, internal/plan/rerun, internal/run, internal/run/datadir, internal/run/runmonitor, internal/run/supervisor, internal/state/cachestore, internal/state/upsertcheck, internal/worker/callfilter, internal/worker/function, node, node/api, stream, topology
internal/run/ssh                         <- node, topology
internal/run/supervisor                  <- internal/connector/kinds, internal/plan, internal/run/runmonitor, internal/state/cachestore, node/api
internal/run/testcases                   <- internal/assemble, internal/connector/*, internal/expr/jq, internal/jobs, internal/pipefile, internal/pipefile/casefile, internal/plan, internal/run, internal/ship/largefile, internal/step, internal/worker, internal/worker/callfilter, internal/worker/endpoint, internal/worker/filedoc, internal/worker/workerconfig, node, node/api, stream, stream/datapath, topology
internal/servertest/kafkatest, internal/servertest/miniotest, internal/servertest/redistest <- internal/servertest
internal/servertest/kfake, internal/servertest/s3cat <-
internal/servertest/withservers          <- internal/servertest, internal/servertest/kafkatest, internal/servertest/miniotest
internal/ship/largefile                  <- internal/ship, stream, topology
internal/specfile                        <- internal/pipefile, internal/plan
internal/state                           <- stream, stream/receive, stream/sinkhandler, stream/wire
internal/state/cachestore                <- consensus/state, internal/state/shardhost, internal/state/store, stream, topology
internal/state/operator                  <- internal/state, internal/state/store, stream, stream/wire
internal/state/replica                   <- internal/state/store
internal/state/shardhost                 <- consensus/state, internal/state, internal/state/replica, internal/state/store, stream, stream/datapath, stream/receive, stream/sinkhandler, stream/wire, topology
internal/state/store                     <-
internal/state/upsertcheck               <- stream
internal/step                            <- internal/connector/csv, internal/connector/postgres/postgresconfig, internal/connector/sqlite/sqliteconfig, internal/expr/jq, internal/expr/parse, internal/state, internal/state/operator, internal/step/*, stream, topology
internal/step/aggregate                  <- internal/expr/jq
internal/step/dedupe                     <- internal/expr/jq, internal/state/operator, internal/step/aggregate, internal/step/eventclock, internal/step/kind
internal/step/eventclock                 <-
internal/step/kind                       <- internal/expr/jq, internal/state/operator
internal/step/lookup                     <- internal/connector, internal/connector/csv, internal/connector/file/read, internal/connector/file/read/inputfile, internal/connector/postgres/postgresconfig, internal/connector/sqlite/sqliteconfig, internal/connector/text, internal/expr/jq, internal/step/kind, stream
internal/step/window                     <- internal/expr/jq, internal/state, internal/state/operator, internal/state/store, internal/step/aggregate, internal/step/eventclock, stream
internal/whole                           <- internal/connector/file/*, internal/connector/text, internal/state/store, stream
internal/worker                          <- internal/worker/*, stream
internal/worker/batch, internal/worker/callee, internal/worker/docmerge, internal/worker/endpoint, internal/worker/frame, internal/worker/longrun, internal/worker/remember <- internal/worker/*, stream
internal/worker/blame, internal/worker/readwatch, internal/worker/workertest <-
internal/worker/callfilter               <- internal/expr/jq, stream
internal/worker/calls, internal/worker/proc <- stream
internal/worker/command                  <- internal/worker/*
internal/worker/each, internal/worker/filerun <- internal/ship/largefile, internal/worker/*, stream
internal/worker/filedoc                  <- internal/ship/largefile, internal/worker/workerconfig, stream
internal/worker/function                 <- sdk
internal/worker/line                     <- internal/worker/calls, internal/worker/pool, internal/worker/proc, stream
internal/worker/pool                     <- internal/worker/blame, internal/worker/calls, internal/worker/proc, stream
internal/worker/workerconfig             <- internal/worker/callfilter, internal/worker/function, internal/worker/readwatch, stream
mapreduce                                <- internal/run, node, node/sink, node/tap, stream, topology
node                                     <- consensus, consensus/state, gossip, internal/assemble, internal/assemble/cmdchain, internal/cluster/logbuffer, internal/connector/drivers, internal/connector/filetable, internal/connector/kinds, internal/dead, internal/jobs, internal/jobs/admit, internal/page, internal/pipefile, internal/plan, internal/plan/rerun, internal/project, internal/project/environment, internal/roleconfig, internal/ship, internal/ship/largefile, internal/specfile, internal/state, internal/state/cachestore, internal/state/shardhost, internal/whole, internal/worker/workerconfig, node/api, node/internal/*, stream, stream/datapath, stream/mux, topology
node/api                                 <- internal/dead, topology
node/internal/admin                      <- consensus, consensus/state, gossip, internal/cluster/logbuffer, internal/connector, internal/connector/text, internal/dead, internal/jobs, internal/pipefile, internal/plan, internal/plan/rerun, internal/roleconfig, internal/step, node/api, node/internal/*, stream, stream/datapath, topology
node/internal/checkpoint                 <- consensus, consensus/state, internal/cluster/positionfile, internal/roleconfig, node/internal/membership, stream/wire, topology
node/internal/fullbackup                 <- consensus, consensus/state, gossip, internal/connector, internal/connector/filetable, internal/dead, internal/roleconfig, internal/ship, internal/state/shardhost, internal/state/store, node/api, node/internal/*, stream, stream/datapath, stream/wire, topology
node/internal/healthreport, node/internal/host <- node/api
node/internal/hotswap                    <- stream
node/internal/inject                     <- consensus, consensus/state, internal/roleconfig, node/api, node/internal/*, stream, stream/datapath, stream/send, topology
node/internal/jobserver/processor        <- consensus/state, internal/jobs, internal/worker/endpoint, node/api, node/internal/peers, node/internal/proposal, stream, topology
node/internal/jobserver/queue            <- consensus, consensus/state, gossip, internal/jobs, internal/worker/endpoint, node/api, node/internal/*, topology
node/internal/lag                        <- consensus/state, node/api, node/internal/checkpoint, node/internal/report, stream, stream/send, stream/wire
node/internal/letters                    <- consensus/state, internal/connector/deadrow, internal/dead, internal/dead/forkplan, internal/jobs, internal/roleconfig, internal/ship/largefile, internal/state/cachestore, internal/step, node/api, node/internal/inject, node/internal/names, node/internal/peers, stream, topology
node/internal/links                      <- consensus/state, gossip, node/internal/membership, stream/datapath, stream/mux, stream/receive, stream/send, topology
node/internal/membership                 <- consensus/state, topology
node/internal/metrics                    <- consensus/state, gossip, node/api, node/internal/healthreport, node/internal/report, stream, stream/send, topology
node/internal/names                      <- consensus/state, node/api, topology
node/internal/netpaths, node/internal/peers <- consensus/state, node/api, stream/mux, topology
node/internal/orchestrator               <- consensus, consensus/state, gossip, node/internal/netpaths, node/internal/report, topology
node/internal/proposal                   <- consensus, consensus/state, gossip, node/api
node/internal/quiesce                    <- internal/roleconfig, topology
node/internal/recovery                   <- consensus/state, node/internal/membership, topology
node/internal/report                     <- consensus/state, gossip, node/api, node/internal/healthreport, stream/datapath, stream/mux, stream/send, topology
node/internal/runner                     <- consensus, consensus/state, internal/connector, internal/jobs, internal/jobs/admit, internal/project, internal/record/sendsplit, internal/roleconfig, internal/ship/largefile, internal/state, internal/state/cachestore, internal/state/shardhost, internal/state/store, internal/step, internal/worker/frame, internal/worker/workerconfig, node/api, node/internal/*, stream, stream/datapath, stream/mux, stream/receive, stream/send, stream/sinkhandler, stream/wire, topology
node/internal/secretrotation             <- consensus, consensus/state, gossip, node/api, node/internal/peers, node/internal/proposal, stream/mux, topology
node/internal/taps                       <- consensus, consensus/state, internal/connector, internal/dead, internal/roleconfig, internal/state, internal/state/cachestore, node/api, node/internal/*, stream, stream/datapath, stream/send, stream/wire, topology
node/internal/why                        <- consensus/state, node/api, node/internal/report, stream, stream/datapath, topology
node/job                                 <- internal/jobs
node/sink, node/tap                      <- internal/connector/*, stream
node/spec                                <- internal/pipefile, internal/plan, internal/specfile
node/whole                               <- internal/whole, stream
node/worker                              <- internal/worker, internal/worker/workerconfig, stream
packaging, sdk, topology                 <-
sim                                      <- consensus, consensus/state, internal/fault, internal/plan, internal/specfile, node, node/api, sim/internal/*, topology
sim/internal/check                       <- topology
sim/internal/exactbuild, sim/internal/virtualtime <-
sim/internal/load                        <- internal/connector/file/write, internal/dead, internal/fault, internal/whole, node, sim/internal/check, stream, stream/datapath, topology
sim/internal/simmodel                    <- consensus/state, internal/assemble, internal/connector, internal/connector/drivers, internal/connector/kinds, internal/fault, internal/pipefile, internal/plan, internal/run/testcases, internal/specfile, internal/state, internal/state/operator, internal/state/shardhost, internal/state/store, internal/whole, internal/worker/workerconfig, node, node/api, sim/internal/check, sim/internal/load, stream, stream/datapath, stream/receive, topology
sim/internal/simpage                     <- internal/page, node/api, sim, sim/internal/check, sim/internal/simmodel, sim/internal/timeline
sim/internal/timeline                    <- node/api, sim/internal/check
sim/simcmd                               <- internal/pipefile, internal/plan, internal/run/testcases, internal/specfile, node, node/api, sim, sim/internal/check, sim/internal/simmodel, sim/internal/simpage, topology
stream                                   <- stream/internal/errclass, stream/internal/rolectx, stream/wire, topology
stream/datapath                          <- stream, stream/internal/acktrack, stream/internal/linkio, stream/internal/memory, stream/wire, topology
stream/internal/acktrack, stream/internal/errclass, stream/internal/rolectx <-
stream/internal/admission                <- stream, stream/datapath, stream/internal/batching, stream/internal/errclass, stream/internal/recordconv
stream/internal/assembly                 <- stream, stream/datapath, stream/internal/*, stream/wire
stream/internal/batching                 <- stream/internal/link, stream/internal/meter
stream/internal/captured                 <- stream, stream/internal/recordconv, stream/internal/seqpath, stream/wire
stream/internal/dedup, stream/internal/link, stream/internal/memory <- stream/wire
stream/internal/handlercall              <- stream, stream/datapath, stream/internal/*, stream/send, stream/wire
stream/internal/idpath, stream/internal/seqpath <- topology
stream/internal/journal                  <- stream, stream/internal/*, stream/wire
stream/internal/keysplit                 <- stream/internal/idpath, stream/internal/lineage, stream/internal/seqpath, stream/wire, topology
stream/internal/lineage                  <- stream/wire, topology
stream/internal/linkio                   <- stream/internal/link, stream/wire, topology
stream/internal/meter                    <- stream/datapath
stream/internal/recordconv               <- stream, stream/datapath, stream/wire
stream/internal/retry                    <- stream, stream/internal/errclass, stream/wire
stream/internal/sourcestate              <- stream
stream/internal/watermark                <- stream/internal/dedup, stream/wire
stream/mux                               <- stream/mux/internal/tunnel, topology
stream/mux/internal/tunnel               <- topology
stream/receive                           <- stream, stream/datapath, stream/internal/*, stream/send, stream/sinkhandler, stream/wire, topology
stream/send                              <- stream, stream/datapath, stream/internal/*, stream/wire, topology
stream/sinkhandler                       <- stream, stream/datapath, stream/internal/*, stream/wire
stream/wire                              <-
`

// leafPackages may be imported by every package outside internal/base, and import only each other and internal/base.
// Unlike internal/base, they know about weir.
const leafPackages = `
internal/connector/badinput, internal/cli/benchharness, internal/failure/breaker, internal/record/brokermsg, internal/cluster/callerdir, internal/record/chunksize
internal/configkey, internal/connector/fileseries, internal/failure/exitcode, internal/record/fieldprune, internal/record/fileref, internal/failure/health
internal/backupfile, internal/failure/reasoncode, internal/record/linelimit, internal/record/outputsplit, internal/responsecache, internal/cluster/secretfile
internal/failure/deadreason, internal/expr/urltemplate, internal/record/document, internal/record/takeover, internal/responsecache/importlist
internal/record/tableslice, internal/formatversion, internal/responsecache/readlist, internal/record/replayorder, internal/record/docbuffer, internal/record/rowtype
`

// moduleRules lists, for each third-party module, the packages that may import it. A large dependency is confined to
// one package, so that replacing it affects only that package. A new module needs a row, and a good reason.
const moduleRules = `
github.com/hashicorp/memberlist    <- gossip
github.com/hashicorp/raft          <- consensus, consensus/internal/logstore, consensus/internal/raftnode
github.com/hashicorp/go-hclog      <- tests
go.etcd.io/bbolt                   <- consensus/internal/logstore, internal/dead, internal/connector/filetable
github.com/cockroachdb/pebble      <- internal/state/store
github.com/quic-go/quic-go         <- stream/mux, bench/links, internal/cli/benchmark
github.com/klauspost/compress      <- internal/backupfile, stream/internal/linkio, internal/worker/endpoint, internal/connector/*, bench/links
github.com/parquet-go/parquet-go   <- internal/connector/parquet, internal/connector/parquet/coltype, internal/connector/parquet/pqfile, internal/connector/parquet/pqslice
github.com/andybalholm/brotli      <- internal/connector/parquet/pqfile
github.com/golang/snappy           <- internal/connector/parquet/pqslice
github.com/pierrec/lz4             <- internal/connector/parquet/pqfile
go.yaml.in/yaml                    <- internal/configkey
github.com/DataDog/sketches-go     <- internal/step/aggregate
github.com/compose-spec            <- internal/pipefile
github.com/git-pkgs/gitignore      <- internal/project
github.com/sirupsen/logrus         <- internal/pipefile
github.com/itchyny/gojq            <- internal/expr/jq
github.com/itchyny/timefmt-go      <- internal/expr/jq
github.com/robfig/cron             <- internal/base/cron
mvdan.cc/sh                        <- internal/base/glob, internal/base/shellcmd
github.com/bmatcuk/doublestar      <- internal/base/glob
github.com/pelletier/go-toml       <- internal/project, packaging
golang.org/x/text                  <- internal/project, internal/configkey, internal/connector/csv, internal/connector/text, internal/connector/filetable
github.com/spf13/cobra             <- internal/cli, sim/simcmd
github.com/spf13/pflag             <- internal/cli
github.com/minio/minio-go          <- internal/servertest/s3cat, internal/servertest/miniotest
github.com/aws/aws-sdk-go-v2       <- internal/connector/s3
github.com/aws/smithy-go           <- internal/connector/s3
github.com/twmb/franz-go           <- internal/connector/kafka, internal/servertest/kfake, bench/nexmark, internal/servertest/kafkatest
github.com/jackc/pgx               <- internal/connector/postgres, bench/queues
github.com/redis/rueidis           <- internal/connector/redis, internal/servertest/redistest
modernc.org/sqlite                 <- internal/connector/sqlite
github.com/google/btree            <- consensus/state
github.com/zeebo/xxh3              <- internal/record/document, internal/record/docbuffer, internal/record/rowtype, internal/step, internal/record/tableslice, stream/internal/*, internal/worker/docmerge, internal/ship/largefile, consensus/state, stream, internal/assemble, node, node/internal/runner, internal/connector/*, internal/run/ssh, internal/state/upsertcheck, internal/step/dedupe, node/internal/inject, stream/receive, stream/send
github.com/tidwall/gjson           <- internal/expr/urltemplate, internal/base/jsonl
github.com/danielgtaylor/huma      <- node/api
github.com/prometheus              <- node/internal/metrics, node/internal/host, internal/base/platform
golang.org/x/net                   <- stream/mux, internal/connector/http
golang.org/x/time                  <- node/api
golang.org/x/sync                  <- *
golang.org/x/sys                   <- *
github.com/goreleaser/nfpm         <- packaging
github.com/google/go-containerregistry <- packaging
golang.org/x/crypto/chacha20poly1305 <- gossip
golang.org/x/crypto/x509roots      <- packaging
github.com/hibiken/asynq           <- bench/queues
github.com/riverqueue              <- bench/queues
github.com/nats-io                 <- bench/links
google.golang.org/grpc             <- bench/links
github.com/anishathalye            <- tests
github.com/chromedp                <- tests
github.com/getkin/kin-openapi      <- tests
github.com/google/go-cmp           <- tests
github.com/hashicorp/go-metrics    <- tests
github.com/rogpeppe/go-internal    <- tests
github.com/santhosh-tekuri         <- tests
go.uber.org/goleak                 <- tests
k8s.io                             <- tests
sigs.k8s.io                        <- tests
pgregory.net/rapid                 <- tests
`
