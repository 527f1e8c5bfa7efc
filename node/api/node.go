package api

// NodeDetail is the response of GET /v1/nodes/{node}: one node with the stats of its machine and its processes.
type NodeDetail struct {
	ID        string    `json:"id"`
	Addr      string    `json:"addr"`
	Host      Host      `json:"host"`
	Processes []Process `json:"processes" doc:"the node itself, and then the programs that it runs"`
	Roles     []Role    `json:"roles"`
	// Jobs lists the jobs that the node's roles are processing.
	Jobs []NodeJob `json:"jobs" doc:"the jobs that its roles are running"`
}

// Host holds the stats of a node's machine. The CPU times and the network byte counts are totals since the machine booted.
type Host struct {
	Name            string  `json:"name"`
	UptimeSeconds   int64   `json:"uptime_seconds"`
	CPUs            int     `json:"cpus" doc:"that the node may use"`
	CPUBusySeconds  float64 `json:"cpu_busy_seconds"`
	CPUIdleSeconds  float64 `json:"cpu_idle_seconds"`
	Load1           float64 `json:"load1" doc:"the load average of one minute"`
	MemoryBytes     uint64  `json:"memory_bytes"`
	MemoryFreeBytes uint64  `json:"memory_free_bytes" doc:"with the caches that the kernel would give up"`
	SwapBytes       uint64  `json:"swap_bytes"`
	SwapFreeBytes   uint64  `json:"swap_free_bytes"`
	DiskBytes       uint64  `json:"disk_bytes" doc:"of the disk with the data directory, else with the working directory"`
	DiskFreeBytes   uint64  `json:"disk_free_bytes"`
	ReceivedBytes   uint64  `json:"received_bytes" doc:"by all network devices"`
	SentBytes       uint64  `json:"sent_bytes"`
}

// Process describes the node's own process or one of its descendants. Command-line arguments are omitted, because they may
// contain secrets.
type Process struct {
	PID          int     `json:"pid"`
	Parent       int     `json:"parent"` // PID of the parent process
	Name         string  `json:"name"`
	StartedMS    int64   `json:"started_ms"` // Unix milliseconds
	CPUSeconds   float64 `json:"cpu_seconds"`
	RSSBytes     int64   `json:"rss_bytes"`
	VirtualBytes int64   `json:"virtual_bytes"`
}

// NodeJob is a job that a role on a node is processing.
type NodeJob struct {
	ID       string `json:"id"`
	Pipeline string `json:"pipeline"`
	Role     string `json:"role"`
	StartMS  int64  `json:"start_ms"` // when the role started to process the job, in Unix milliseconds
}
