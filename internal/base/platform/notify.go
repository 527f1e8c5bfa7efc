package platform

import (
	"fmt"
	"net"
	"os"
	"time"
)

// notifyWait is how long a service manager with a full queue may hold up a message.
const notifyWait = 5 * time.Second

// ServiceManager is the address of the service manager that started this process, as sd_notify(3) has it: a path, or an abstract name
// after @. It is "" if there is none.
type ServiceManager string

// TakeServiceManager returns the service manager, and removes it from the environment, so that no child speaks for this process.
func TakeServiceManager() ServiceManager {
	defer os.Unsetenv("NOTIFY_SOCKET")
	return ServiceManager(os.Getenv("NOTIFY_SOCKET"))
}

// Notify sends assignments such as READY=1, one per line.
func (m ServiceManager) Notify(state string) error {
	conn, err := net.Dial("unixgram", string(m))
	if err == nil {
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(notifyWait)) // it fails only on a closed socket
		_, err = conn.Write([]byte(state))
	}
	if err != nil {
		return fmt.Errorf("notify the service manager: %w", err)
	}
	return nil
}
