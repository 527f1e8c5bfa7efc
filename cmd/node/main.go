// Command node is the same program as cmd/weir, which installs under the name that the docs use.
package main

import "weir/internal/cli"

func main() { cli.Main() }
