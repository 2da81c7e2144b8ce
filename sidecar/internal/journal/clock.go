package journal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/coatcheck/coatcheck/sidecar/internal/clock"
)

// clockName is the file that relates the times in the journal to the host's clocks. Without it,
// they are Unix times. It is overwritten in place, which needs no free space:
//
//	 8 bytes  magic
//	 8 bytes  the daemon's time
//	 8 bytes  the host's uptime
//	 8 bytes  the host's wall clock
//	36 bytes  the host's boot ID, padded with zeros
//	 4 bytes  CRC-32C of the preceding bytes
const (
	clockName    = "CLOCK"
	clockMagic   = "coatclk\x01"
	bootIDSize   = 36
	clockSize    = 72
	bootIDOffset = 32
)

func encodeClock(r clock.Reading) []byte {
	b := []byte(clockMagic)
	for _, ms := range []int64{r.Time, r.Uptime, r.Wall} {
		b = binary.LittleEndian.AppendUint64(b, uint64(ms))
	}
	var bootID [bootIDSize]byte
	copy(bootID[:], r.BootID)
	b = append(b, bootID[:]...)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readClock returns the last saved reading. ok is false if the file is missing or invalid.
func (d directory) readClock() (r clock.Reading, ok bool, err error) {
	b, err := d.readAt(clockName, 0, clockSize)
	if errors.Is(err, fs.ErrNotExist) {
		return r, false, nil
	}
	if err == nil {
		err = checkVersion(d.path(clockName), b, clockMagic)
	}
	if err != nil || len(b) < clockSize {
		return r, false, err
	}
	for i, ms := range []*int64{&r.Time, &r.Uptime, &r.Wall} {
		*ms = int64(binary.LittleEndian.Uint64(b[len(clockMagic)+8*i:]))
	}
	r.BootID = string(bytes.TrimRight(b[bootIDOffset:][:bootIDSize], "\x00"))
	return r, bytes.Equal(encodeClock(r), b), nil
}

// readTime returns the present on the journal's clock, and on the wall clock.
func (d directory) readTime() (now, wall int64, err error) {
	last, ok, err := d.readClock()
	host := clock.ReadHost()
	if !ok {
		return host.Wall, host.Wall, err
	}
	return last.TimeAt(host), host.Wall, nil
}

func (d directory) writeClock(r clock.Reading, sync bool) error {
	f, err := d.open(clockName, os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(encodeClock(r), 0); err == nil && sync {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// clockSaveInterval is the age at which a reading is replaced. It bounds how far the time goes back
// if the host reboots after a power failure with a wall clock that is behind.
const clockSaveInterval = time.Minute

// clockKeeper makes a clock continue across restarts. It does nothing if it has no clock.
type clockKeeper struct {
	clock *clock.Boot
	dir   directory
	log   *slog.Logger

	saved   clock.Reading // zero until a save has succeeded
	failing bool

	isSameBoot bool // the host has been up since the previous run
}

// resume continues the clock from the last saved reading, if there is one.
func (k *clockKeeper) resume() error {
	if k.clock == nil {
		return nil
	}
	last, ok, err := k.dir.readClock()
	if ok {
		k.clock.Resume(last)
		k.isSameBoot = last.BootID != "" && last.BootID == k.clock.Read().BootID
	}
	return err
}

// hasRebooted errs on the side of a reboot.
func (k *clockKeeper) hasRebooted() bool { return k.clock != nil && !k.isSameBoot }

// now returns the time, or 0 if there is no clock.
func (k *clockKeeper) now() int64 {
	if k.clock == nil {
		return 0
	}
	return k.clock.Now()
}

// saveIfDue saves a reading if the last one is old, or if the wall clock has been stepped since.
func (k *clockKeeper) saveIfDue() {
	if k.clock == nil {
		return
	}
	now := k.clock.Read()
	switch elapsed := now.Time - k.saved.Time; {
	case k.failing, clock.Skew(k.saved.Wall+elapsed, now.Wall) != 0:
		k.save()
	case elapsed >= clockSaveInterval.Milliseconds():
		// The old reading is almost as good, so this one must not delay the journal's next fsync.
		k.recordOutcome(now, k.dir.writeClock(now, false))
	}
}

// save makes a reading durable.
func (k *clockKeeper) save() {
	if k.clock == nil {
		return
	}
	now := k.clock.Read()
	err := k.dir.writeClock(now, true)
	if err == nil && k.saved == (clock.Reading{}) {
		err = k.dir.sync() // the file may be new
	}
	k.recordOutcome(now, err)
}

// saveAsNew is like save for a file that has been deleted.
func (k *clockKeeper) saveAsNew() {
	k.saved = clock.Reading{}
	k.save()
}

// recordOutcome only logs a failure, because a daemon must run on a full disk.
func (k *clockKeeper) recordOutcome(now clock.Reading, err error) {
	if err == nil {
		k.saved = now
	} else if !k.failing {
		k.log.Warn("failed to save the clock; will retry", "dir", k.dir.Name(), "error", err)
	}
	k.failing = err != nil
}
