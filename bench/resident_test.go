// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"os"
	"runtime"
	"strings"
)

// peakResidentMiB returns the most resident memory that a process has had since
// it started, or since resetPeakResident was last called for it. It returns 0 on
// systems other than Linux.
func peakResidentMiB(pid int) int {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	var kiB int
	fmt.Sscan(peak, &kiB)
	return kiB >> 10
}

// resetPeakResident lowers the recorded peak of a process to its current
// resident memory. It does nothing on systems other than Linux.
func resetPeakResident(pid int) error {
	if runtime.GOOS != "linux" {
		return nil
	}
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)
}
