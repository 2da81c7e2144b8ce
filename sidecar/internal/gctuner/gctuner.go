// Package gctuner adapts Go's garbage collector to the size of the store.
//
// A small heap should not be collected constantly, a large one should not hold much garbage, and the
// process must fit the sizing rule. GOGC is only a ratio, and GOMEMLIMIT does not tell garbage from live
// data, so the daemon sets both after every collection. Go never moves an object, so the survivors of an
// old value size pin mostly empty spans; that fragmentation is charged to the cache until the store has
// copied them. The store must use no weak pointers, and so not package unique: dereferencing one can block
// until a collection has finished marking.
package gctuner

import (
	"context"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/config"
	"github.com/coatcheck/coatcheck/sidecar/internal/platform"
	"github.com/coatcheck/coatcheck/sidecar/internal/store"
)

const (
	// The base headroom keeps a small daemon from collecting constantly. An agent gets the minimum:
	// it runs on every web host, and has little live memory to scan.
	minBaseHeadroom = 4 << 20
	maxBaseHeadroom = 32 << 20

	// A large heap may grow by scanHeadroomPercent of the memory that a collection has to scan,
	// and by at least minHeadroomPercent of the live heap.
	scanHeadroomPercent = 25
	minHeadroomPercent  = 4

	// Marking an object takes time even if it has no pointers, so each allows headroomPerObject bytes.
	// Their count includes garbage, so that is limited to a percentage of the live heap.
	headroomPerObject        = 16
	maxObjectHeadroomPercent = 10

	// Replication allocates several times the size of the data, and a server that spends a second
	// assisting the collector loses its leaderships. The soft limit still applies.
	minServerGCPercent = 30
	// A server's soft limit is higher by half of the store's limit, up to this much. A full store
	// would otherwise be collected after every large write.
	maxServerSlack = 64 << 20

	minToleratedFragmentation = 8 << 20
	// The store is defragmented when the excess has grown by this part of its limit.
	defragmentDivisor = 4

	// Most of what replay allocates stays live, so collections are left mainly to the soft limit.
	replayGCPercent = 400

	// Go's default GOGC, and the heap size below which it does not collect with that setting.
	runtimeGCPercent = 100
	runtimeMinHeap   = 4 << 20

	// Memory is released when the store has shrunk by a quarter, and by at least minReleaseBytes.
	// The minimum is low because the last entries of a mass expiry each keep heap spans resident,
	// which can be over 20 times their own size.
	minReleaseBytes = 256 << 10
	releaseInterval = time.Second
)

// heapUsage describes the heap as of the last collection, in bytes unless noted.
type heapUsage struct {
	live      int64
	objects   int64 // a count, which includes garbage that has not been swept
	scannable int64 // the part of the heap that contains pointers
	roots     int64 // stacks and globals, which Go adds to live before it applies GOGC
	unused    int64 // free slots in spans that are in use
	overhead  int64 // runtime metadata and stacks
}

func readHeapUsage() heapUsage {
	read := func(name string) int64 {
		sample := []metrics.Sample{{Name: name}}
		metrics.Read(sample)
		return int64(sample[0].Value.Uint64())
	}
	return heapUsage{
		live:      read("/gc/heap/live:bytes"),
		objects:   read("/gc/heap/objects:objects"),
		scannable: read("/gc/scan/heap:bytes"),
		roots:     read("/gc/scan/stack:bytes") + read("/gc/scan/globals:bytes"),
		unused:    read("/memory/classes/heap/unused:bytes"),
		overhead: read("/memory/classes/heap/stacks:bytes") +
			read("/memory/classes/metadata/mspan/inuse:bytes") + read("/memory/classes/metadata/other:bytes") +
			read("/memory/classes/other:bytes"),
	}
}

// gcPolicy derives the collector's settings from the heap.
type gcPolicy struct {
	storeLimit   int64 // 0 means no limit
	baseHeadroom int64
	minPercent   int
	slack        int64 // see maxServerSlack
}

func newGCPolicy(storeLimit int64, cluster config.Cluster) gcPolicy {
	p := gcPolicy{storeLimit: storeLimit, baseHeadroom: maxBaseHeadroom}
	if cluster.IsServer() {
		p.minPercent = minServerGCPercent
		p.slack = min(storeLimit/2, maxServerSlack)
	}
	switch {
	case cluster.IsAgent():
		p.baseHeadroom = minBaseHeadroom
	case storeLimit != 0:
		p.baseHeadroom = min(max(storeLimit/8, minBaseHeadroom), maxBaseHeadroom)
	}
	return p
}

// headroom returns the garbage that may accumulate between collections.
func (p gcPolicy) headroom(h heapUsage) int64 {
	forScanning := min(h.scannable, h.live) * scanHeadroomPercent / 100
	forMarking := min(h.objects*headroomPerObject, h.live*maxObjectHeadroomPercent/100)
	return max(p.baseHeadroom, forScanning, forMarking, h.live*minHeadroomPercent/100)
}

func (p gcPolicy) percent(h heapUsage) int {
	return max(p.minPercent, int(100*p.headroom(h)/max(h.live+h.roots, runtimeMinHeap)))
}

// softLimit keeps the heap below twice the store's limit, plus the slack. It yields to memory that is in use,
// because the collector would otherwise run continuously and free nothing.
func (p gcPolicy) softLimit(h heapUsage) int64 {
	if p.storeLimit == 0 || p.storeLimit > math.MaxInt64/2 {
		return math.MaxInt64
	}
	needed := h.live + h.unused + h.overhead + p.headroom(h)
	return p.slack + max(p.storeLimit+p.storeLimit*5/8, needed+needed/32) // Go aims 3% below the limit
}

// excessFragmentation returns the unused memory that the store should make up for. The slots that
// the last collection freed do not count, because they are about to be reused.
func (p gcPolicy) excessFragmentation(h heapUsage) int64 {
	collected := max(p.headroom(h), h.live*int64(p.minPercent)/100)
	return max(0, h.unused-collected-max(p.storeLimit/16, minToleratedFragmentation))
}

// Config describes the daemon whose heap is tuned.
type Config struct {
	Store    *store.Store
	Cluster  config.Cluster
	Replayed <-chan struct{} // closed once the journal has been replayed
}

type tuner struct {
	store    *store.Store
	policy   gcPolicy
	replayed <-chan struct{}
}

// Run adjusts the garbage collector until ctx is canceled, and then restores Go's defaults. Setting GOGC or
// GOMEMLIMIT disables that, but not the release of memory.
func Run(ctx context.Context, cfg Config) {
	g := &tuner{store: cfg.Store, policy: newGCPolicy(cfg.Store.Limit(), cfg.Cluster), replayed: cfg.Replayed}
	var running sync.WaitGroup
	if os.Getenv("GOGC") == "" && os.Getenv("GOMEMLIMIT") == "" {
		running.Go(func() { g.tune(ctx) })
	}
	g.releaseMemory(ctx)
	running.Wait()
}

// tune applies the policy after every collection, until ctx is canceled.
func (g *tuner) tune(ctx context.Context) {
	defer debug.SetGCPercent(runtimeGCPercent)
	defer debug.SetMemoryLimit(math.MaxInt64)
	for {
		collected := make(chan struct{})
		runtime.AddCleanup(new(*byte), func(c chan struct{}) { close(c) }, collected)
		heap := readHeapUsage()
		debug.SetMemoryLimit(g.policy.softLimit(heap))
		select {
		case <-g.replayed:
			debug.SetGCPercent(g.policy.percent(heap))
			g.store.SetFragmentation(g.policy.excessFragmentation(heap))
		default:
			debug.SetGCPercent(replayGCPercent)
		}
		select {
		case <-ctx.Done():
			return
		case <-collected:
		}
	}
}

// releaseMemory returns memory to the kernel after replay and whenever the store has shrunk, until
// ctx is canceled. An idle Go process would take minutes to collect it, and more to release it.
func (g *tuner) releaseMemory(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-g.replayed:
	}
	// Huge pages speed up replay, but khugepaged would refill every partly released one.
	platform.DisableHugePages()
	peak := g.store.Size()
	debug.FreeOSMemory()
	tick := time.NewTicker(releaseInterval)
	defer tick.Stop()
	var incurable int64
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		incurable = g.defragmentIfDue(ctx, incurable)
		size := g.store.Size()
		peak = max(peak, size)
		if peak-size >= max(peak/4, minReleaseBytes) {
			debug.FreeOSMemory()
			peak = size
		}
	}
}

// defragmentIfDue relocates the store's entries once their survivors pin too many heap spans. incurable is the
// fragmentation that the previous run has left, which must not cause another. It returns the next such value.
func (g *tuner) defragmentIfDue(ctx context.Context, incurable int64) int64 {
	excess := g.policy.excessFragmentation(readHeapUsage())
	tolerated := max(g.store.Limit(), g.store.Size(), minToleratedFragmentation) / defragmentDivisor
	if excess-incurable < tolerated {
		return min(excess, incurable)
	}
	for shard := 0; shard < command.Shards && ctx.Err() == nil; shard++ {
		g.store.Defragment(shard)
	}
	debug.FreeOSMemory()
	return g.policy.excessFragmentation(readHeapUsage())
}
