package tap
import ("weir/internal/connector/kinds"; "weir/internal/connector/text"; "weir/internal/connector/file/read"; "weir/internal/connector/redis")
type Config = text.Config
type Origin = text.Origin
type Spread = text.BlockSizeLimiter
type DataError = text.DataError
type EncodingError = text.EncodingError
type RedisStream = redis.Stream
var File = read.NewFileTap
var Glob = read.NewGlobTap
var Stdin = text.Stdin
var Redis = redis.NewTap
var Size = kinds.InputSize
