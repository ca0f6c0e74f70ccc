// versitygw with the flags that tests give it, and with no store but a directory: its own command brings along the
// clients of Azure and others, and the time that they take to build.
//
//	versitygw --port ADDRESS --access KEY --secret SECRET [--region R] [--keep-alive] [--quiet] posix [--versioning-dir DIRECTORY] DIRECTORY
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/versity/versitygw/backend/meta"
	"github.com/versity/versitygw/backend/posix"
	"github.com/versity/versitygw/embedgw"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal("versitygw: ", err)
	}
}

func run(ctx context.Context, arguments []string) error {
	// The numbers are the defaults of its own command.
	config := embedgw.Config{
		MaxConnections: 250000, MaxRequests: 100000, MultipartMaxParts: 10000,
		IAMCacheTTL: 120, IAMCachePrune: 3600, Version: "1.12.0",
	}
	options := posix.PosixOpts{Concurrency: 5000, IOBufferSize: 1 << 20, CopyObjectThreshold: 5 << 30}
	options.SetNewDirPerm(0o755)
	options.SetNewFilePerm(0o644)

	server := flag.NewFlagSet("versitygw", flag.ExitOnError)
	server.Func("port", "listen at this `address`", func(address string) error {
		config.Ports = append(config.Ports, address)
		return nil
	})
	server.StringVar(&config.RootUserAccess, "access", "", "the `key` of the account")
	server.StringVar(&config.RootUserSecret, "secret", "", "its `secret`")
	server.StringVar(&config.Region, "region", "us-east-1", "the `region`")
	server.BoolVar(&config.KeepAlive, "keep-alive", false, "keep connections")
	server.BoolVar(&config.Quiet, "quiet", false, "do not log requests")
	server.Parse(arguments)
	if server.Arg(0) != "posix" {
		return errors.New("the only store is `posix DIRECTORY`")
	}
	store := flag.NewFlagSet("posix", flag.ExitOnError)
	store.StringVar(&options.VersioningDir, "versioning-dir", "", "keep old versions in this `directory`")
	store.Parse(server.Args()[1:])
	if store.NArg() != 1 {
		return errors.New("posix: name one directory")
	}
	directory := store.Arg(0)
	if err := (meta.XattrMeta{}).Test(directory); err != nil {
		return err
	}
	kept, err := posix.New(directory, meta.XattrMeta{}, options)
	if err != nil {
		return err
	}
	return embedgw.RunVersityGW(ctx, kept, &config)
}
