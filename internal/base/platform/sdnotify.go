package platform

import (
	"fmt"
	"net"
	"os"
	"time"
)

// notifyTimeout is how long Notify may block if systemd, or another service manager, is not reading from its socket and
// the socket's buffer is full.
const notifyTimeout = 5 * time.Second

// ServiceManager is the socket address of the service manager, such as systemd, that started this process. As in
// sd_notify(3), it is a path, or "@" followed by an abstract socket name. It is empty if there is no service manager.
type ServiceManager string

// TakeServiceManager reads the service manager's address from the environment and unsets the variable, so that child
// processes cannot send notifications on behalf of this one.
func TakeServiceManager() ServiceManager {
	defer os.Unsetenv("NOTIFY_SOCKET")
	return ServiceManager(os.Getenv("NOTIFY_SOCKET"))
}

// Notify sends state to the service manager. state consists of assignments such as READY=1, one per line.
func (m ServiceManager) Notify(state string) error {
	conn, err := net.Dial("unixgram", string(m))
	if err == nil {
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(notifyTimeout)) // Fails only on a closed socket.
		_, err = conn.Write([]byte(state))
	}
	if err != nil {
		return fmt.Errorf("notify the service manager: %w", err)
	}
	return nil
}
