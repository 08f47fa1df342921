# Usage: unshare --mount sh mount.sh FILE_SYSTEM small|large DIRECTORY COMMAND...
#
# Mounts a new file system on the empty directory, and runs the command. A small one has 64 MiB free.
# The image loses its name at once. So it, its loop device and the mounts end with the last process of the namespace.
set -eu
file_system=$1 size=$2 directory=$3
shift 3
PATH="$PATH:/usr/sbin:/sbin"

# Mounts an image of $1 bytes, which the remaining arguments format.
mount_image() {
    truncate --size "$1" "$directory/image"
    shift
    "$@" -q "$directory/image" >/dev/null
    # The working directory stays below the new mount.
    (cd "$directory" && mount -o loop image "$directory" && rm image)
}

case $file_system-$size in
tmpfs-small) mount -t tmpfs -o size=64m tmpfs "$directory" ;;
ext4-small | overlayfs-small) mount_image 76M mkfs.ext4 -b 4096 -m 0 -N 2048 ;;
ext4-large | overlayfs-large) mount_image 8G mkfs.ext4 ;;
fscrypt-small) mount_image 76M mkfs.ext4 -O encrypt -b 4096 -m 0 -N 2048 ;;
fscrypt-large) mount_image 8G mkfs.ext4 -O encrypt ;;
# XFS has at least 300 MiB, so its journal takes the surplus.
xfs-small) mount_image 300M mkfs.xfs -d agsize=250m -l size=220m,agnum=0 ;;
xfs-large) mount_image 8G mkfs.xfs ;;
btrfs-small) mount_image 150M mkfs.btrfs ;;
btrfs-large) mount_image 8G mkfs.btrfs ;;
*)
    echo "there is no $size disk with $file_system" >&2
    exit 2
    ;;
esac

surplus=$(($(stat --file-system --format '%a * %S' "$directory") - (64 << 20)))
if [ "$size" = small ] && [ "$surplus" -gt 0 ]; then
    fallocate --length "$surplus" "$directory/surplus"
    sync --file-system "$directory"
fi
if [ "$file_system" = overlayfs ]; then
    (cd "$directory" && mkdir lower upper work &&
        mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay "$directory")
fi
# The recipe of docs/operations/encryption.md, with a configuration of its own.
if [ "$file_system" = fscrypt ]; then
    (
        export FSCRYPT_CONF="$directory/fscrypt.conf" FSCRYPT_ROOT_MNT="$directory"
        fscrypt setup --quiet --time=1ms
        head -c 32 /dev/urandom >"$directory/disk.key"
        mkdir "$directory/private"
        fscrypt encrypt --quiet --source=raw_key --name=pentad --key="$directory/disk.key" "$directory/private"
    )
    mount --bind "$directory/private" "$directory"
fi
exec "$@"
