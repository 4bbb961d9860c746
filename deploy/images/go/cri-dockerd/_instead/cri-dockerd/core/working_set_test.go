package core

import (
	"testing"

	"github.com/Mirantis/cri-dockerd/libdocker"
	"github.com/docker/docker/api/types/container"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

type statsClient struct {
	libdocker.DockerClientInterface
	memory container.MemoryStats
}

func (client statsClient) GetContainerStats(string) (*container.StatsResponse, error) {
	return &container.StatsResponse{Stats: container.Stats{MemoryStats: client.memory}}, nil
}

func TestWorkingSetExcludesInactivePageCache(t *testing.T) {
	for name, test := range map[string]struct {
		stats    map[string]uint64
		expected uint64
	}{
		"cgroup v1":           {map[string]uint64{"total_inactive_file": 700, "inactive_file": 1}, 300},
		"cgroup v2":           {map[string]uint64{"inactive_file": 600, "active_file": 100}, 400},
		"cache exceeds usage": {map[string]uint64{"inactive_file": 1001}, 0},
		"no statistics":       {nil, 1000},
	} {
		service := dockerService{
			client:              statsClient{memory: container.MemoryStats{Usage: 1000, Stats: test.stats}},
			containerStatsCache: newContainerStatsCache(),
		}
		stats, err := service.getContainerStats(&runtimeapi.Container{Id: "a"})
		if err != nil {
			t.Fatal(err)
		}
		if actual := stats.Memory.WorkingSetBytes.Value; actual != test.expected {
			t.Errorf("%s: the working set is %d, expected %d", name, actual, test.expected)
		}
	}
}
