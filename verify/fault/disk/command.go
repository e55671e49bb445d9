package disk

import "time"

// A disk receives a Command and responds with a Report. Each is encoded as one line of JSON.

// These names appear in the host's mount table and file system, so other processes can see them.
const (
	// MountType is the file system type of a faulty disk in the mount table.
	MountType = "fuse.faultydisk"
	// DeletedFilesDir is a directory in the root of the backing directory, which is the real directory that
	// stores the disk's contents. It keeps deleted files whose deletion is not yet durable, and is not visible
	// through the disk.
	DeletedFilesDir = ".warren-faulty-disk"
)

// Command is an instruction for a disk. Do is one of the command names below, and the other fields are its
// arguments.
type Command struct {
	Do string `json:"do"`
	// Files is a regular expression that selects files by their path relative to the root of the disk, such as
	// "mnesia/rabbit@rabbit1/quorum/.*/0000000000000001.wal". If it is empty, all files are selected.
	Files string `json:"files,omitempty"`
	// Op is the affected operation: "write", "read", "fsync", or empty for all three.
	Op string `json:"op,omitempty"`
	// Delay is the latency that Slow adds to each operation.
	Delay time.Duration `json:"delay,omitempty"`
	// Free is the number of bytes that Full leaves available.
	Free int64 `json:"free,omitempty"`
	// Seed determines which file and which bit Flip chooses.
	Seed uint64 `json:"seed,omitempty"`
}

// These are the names of the commands.
const (
	// Status only returns a report.
	Status = "status"
	// CutPower cuts the power. Operations then block until DiscardUnsynced or Clear.
	CutPower = "cut"
	// Tear cuts the power in the middle of the next write to one of Files, so that only the first half is
	// written. That half, and everything written to the file earlier, survives DiscardUnsynced.
	Tear = "tear"
	// DiscardUnsynced discards all unsynced changes and restores the power. It fails while files are open.
	DiscardUnsynced = "lose"
	// Flip flips a bit in one of Files, in a region that is not all zeros.
	Flip = "flip"
	// Slow delays each Op on Files by Delay.
	Slow = "slow"
	// Hang makes each Op on Files block.
	Hang = "hang"
	// Fail makes each Op on Files fail with EIO.
	Fail = "fail"
	// Full limits the available space to Free bytes.
	Full = "full"
	// Clear cancels Slow, Hang, Fail and Full, and restores flipped bits that have not been overwritten. It
	// also restores the power, without losing any data.
	Clear = "clear"
)

// Report describes the state of a disk after a command.
type Report struct {
	// Error is the reason why the command failed. It is empty on success.
	Error string `json:"error,omitempty"`
	// PowerOn is false while the power is cut.
	PowerOn bool `json:"power"`
	// OpenFiles is the number of open files.
	OpenFiles int `json:"openFiles"`
	// Reads, Writes and Syncs count the requests on files since the disk was mounted. DirSyncs counts the
	// syncs of directories.
	Reads    int64 `json:"reads"`
	Writes   int64 `json:"writes"`
	Syncs    int64 `json:"syncs"`
	DirSyncs int64 `json:"dirSyncs"`
	// AffectedOps counts the operations that were delayed, blocked or failed by an injected fault since the
	// last Clear or DiscardUnsynced.
	AffectedOps int64 `json:"hit"`
	// Torn is the path of the file in which a write was torn, if any.
	Torn string `json:"torn,omitempty"`
	// Unsynced lists the files and directories that have unsynced changes.
	Unsynced []string `json:"unsynced,omitempty"`
	// Lost describes what the last DiscardUnsynced command discarded.
	Lost *Loss `json:"lost,omitempty"`
	// Flips lists the bits that Flip has flipped, including those whose byte has since been overwritten.
	Flips []FlippedBit `json:"flips,omitempty"`
}

// Loss describes the changes that were lost in a power failure.
type Loss struct {
	// RevertedFiles lists the files that were reverted to their synced contents. Bytes is the amount of data
	// that had been written to them since they were last synced.
	RevertedFiles []string `json:"files,omitempty"`
	Bytes         int64    `json:"bytes"`
	// RevertedEntries lists the paths of the directory entries that were removed or restored.
	RevertedEntries []string `json:"names,omitempty"`
	// Torn is the file that kept half of its last write.
	Torn string `json:"torn,omitempty"`
}

// FlippedBit describes a flipped bit.
type FlippedBit struct {
	// File and Offset locate the byte that contains the bit. File is relative to the root of the disk.
	File   string `json:"file"`
	Offset int64  `json:"offset"`
	// Before and After are the values of the byte before and after the flip.
	Before byte `json:"before"`
	After  byte `json:"after"`
	// ReadCount counts how often the byte has been read since the flip. Overwritten is true if the byte has
	// been written since.
	ReadCount   int  `json:"read"`
	Overwritten bool `json:"overwritten,omitempty"`
}
