// Package sdk embeds the source of the Python and JavaScript packages in this directory, so that a node can run a
// function with nothing installed. It is outside internal only because go:embed cannot reach into another directory.
//
// Programs that use weir do not need this package.
package sdk

import "embed"

// Sources holds the modules of both packages. Their names and contents may change in any release.
//
//go:embed python/weir_sdk/*.py js/src/*.js
var Sources embed.FS
