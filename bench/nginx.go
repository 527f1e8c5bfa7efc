package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

// nginxConfig makes nginx stand in for two HTTP services that the benchmark pipelines call, /score and /place. It serves
// a fixed response for each, from a single process and with keep-alive connections.
const nginxConfig = `daemon off; master_process off; pid nginx.pid; error_log stderr;
worker_rlimit_nofile 4096;
events { worker_connections 4000; multi_accept on; }
http {
	access_log off; keepalive_requests 100000000; default_type application/json;
	client_body_temp_path nginx; proxy_temp_path nginx; fastcgi_temp_path nginx; uwsgi_temp_path nginx; scgi_temp_path nginx;
	server {
		listen %s backlog=2000;
		location /score { return 200 '{"score":17,"tier":"gold"}'; }
		location /place { return 200 '{"city":"Porto"}'; }
	}
}
`

// startNginx starts the HTTP server for the benchmarks that call an HTTP endpoint. It picks a free port on loopback,
// sets $ENDPOINTS to the server's base URL, and returns once nginx accepts connections. The server runs until stop is
// called.
func startNginx(ctx context.Context, dir string) (stop func(), err error) {
	// Let the kernel pick a free port. The listener is closed again before nginx starts.
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	address := listener.Addr().String()
	dir, err = filepath.Abs(dir)
	config := filepath.Join(dir, "nginx.conf")
	err = errors.Join(err, listener.Close(), os.WriteFile(config, fmt.Appendf(nil, nginxConfig, address), 0o644), os.Setenv("ENDPOINTS", "http://"+address))
	if err != nil {
		return nil, err
	}
	cmd := exec.Command("nginx", "-p", dir, "-e", "stderr", "-c", config)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	stop = func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // nginx may have exited already.
		_ = cmd.Wait()
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		if conn, err := net.Dial("tcp", address); err == nil {
			_ = conn.Close() // The connection only served to check that nginx is listening.
			return stop, nil
		}
	}
	stop()
	return nil, fmt.Errorf("wait for nginx: %w", context.Cause(ctx))
}
