package core

import "github.com/docker/docker/api/types/container"

// computeWorkingSet returns a container's memory usage without the inactive page cache, which the kernel can reclaim.
// cAdvisor and containerd define the working set in the same way.
func computeWorkingSet(memory container.MemoryStats) uint64 {
	inactive, isCgroupV1 := memory.Stats["total_inactive_file"]
	if !isCgroupV1 {
		inactive = memory.Stats["inactive_file"]
	}
	// The two values are not read at the same instant, so the cache can exceed the usage.
	return memory.Usage - min(inactive, memory.Usage)
}
