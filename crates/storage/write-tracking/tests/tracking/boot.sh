#!/bin/sh
# Boots the unpacked kernel $1 with the test binary $2, through the launcher $QEMU. Run it in an empty directory.
set -eu
PATH=$PATH:/usr/sbin
mkdir root
cd root
mkdir bin busybox dev etc lib proc sys tmp
for program in "$2" sh mount umount losetup addpart dmsetup mkfs.ext4 mkfs.xfs chattr busybox; do
    program=$(command -v "$program")
    cp "$program" bin
    ldd "$program" 2>/dev/null | grep -o '/[^ ]*' | xargs -r cp --parents -t .
done
mv "bin/${2##*/}" bin/tests
cp /etc/ld.so.cache /etc/mke2fs.conf etc
root=$PWD
(
    cd "$1"
    [ -d lib/modules ] || cd usr
    find lib/modules -type f |
        grep -E '/(modules\.|nvdimm/|(loop|xfs|.*crc32c.*|dm-mod|dm-crypt|md-mod|raid1|xts|ecb|.*-keys|trusted)\.ko)' |
        xargs cp --parents -t "$root"
)
find lib/modules -name '*.xz' -exec xz -d {} +
busybox depmod -b . "$(ls lib/modules)"
cat > init <<'END'
#!/bin/sh
export PATH=/bin:/busybox STEAD_IN_GUEST=1
mount -t proc proc /proc
/bin/busybox --install -s /busybox
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mount -t cgroup2 cgroup /sys/fs/cgroup
for module in crc32c_generic loop xfs ecb xts dm-crypt raid1 nd_e820 nd_pmem; do modprobe $module; done
tests --ignored --nocapture --test-threads 1 kernels:: unsuitable_ device_reports_
reboot -f
END
chmod +x init
find . | busybox cpio -o -H newc > ../initrd
"$QEMU" x86_64 tcg 1024 "$1"/boot/vmlinuz-* 'nokaslr memmap=128M!512M' \
    -initrd ../initrd | tee ../console
grep -q 'test result: ok. 3 passed' ../console
