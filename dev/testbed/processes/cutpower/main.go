// Shuts down the ext4 file system of a loop image as a power failure would: all writes that were not synced are lost.
//
// Usage: cutpower IMAGE MOUNTPOINT
//
// The same request would take down any ext4 or XFS file system of the host. The check and the request therefore use one
// file descriptor, which cannot come to refer to another file system between them.
package main

import (
	"fmt"
	"log"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	// EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH, from linux/ext4.h.
	shutdown        = 0x8004587d
	withoutFlushing = 2

	loopMajor = 7
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatalln("usage: cutpower IMAGE MOUNTPOINT")
	}
	image, mountpoint := os.Args[1], os.Args[2]

	directory, err := unix.Open(mountpoint, unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		log.Fatalf("cannot open %s: %v", mountpoint, err)
	}
	if err := requireOnImage(directory, image); err != nil {
		log.Fatalf("refusing to shut down %s: %v", mountpoint, err)
	}
	if err := unix.IoctlSetPointerInt(directory, shutdown, withoutFlushing); err != nil {
		log.Fatalf("cannot shut down %s: %v", mountpoint, err)
	}
}

// Compares inodes instead of paths, because a path depends on the mount namespace.
func requireOnImage(directory int, image string) error {
	var mounted, expected unix.Stat_t
	if err := unix.Fstat(directory, &mounted); err != nil {
		return err
	}
	if err := unix.Stat(image, &expected); err != nil {
		return fmt.Errorf("%s: %w", image, err)
	}
	if unix.Major(mounted.Dev) != loopMajor {
		return fmt.Errorf("the directory is not on a loop device")
	}

	backing, err := loopStatus(unix.Minor(mounted.Dev))
	if err != nil {
		return err
	}
	if backing.Device != expected.Dev || backing.Inode != expected.Ino {
		return fmt.Errorf("the loop device is not backed by %s", image)
	}
	return nil
}

func loopStatus(minor uint32) (*unix.LoopInfo64, error) {
	// The minor number differs from the number in the name if loop devices can have partitions.
	link, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", loopMajor, minor))
	if err != nil {
		return nil, err
	}
	device, err := os.Open(filepath.Join("/dev", filepath.Base(link)))
	if err != nil {
		return nil, err
	}
	defer device.Close()

	return unix.IoctlLoopGetStatus64(int(device.Fd()))
}
