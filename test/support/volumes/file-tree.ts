// A directory tree with everything that a careless copy loses, and a description to compare two trees.
import { execFileSync } from 'node:child_process'

/** Runs a shell script in a folder, and returns its output. */
export const shellIn = (cwd: string, script: string): string =>
  execFileSync('sh', ['-ec', script], { cwd, encoding: 'latin1' })

/** Fills a folder. Only root can give it other owners, a device and privileged attributes. */
export function buildTree(root: string): void {
  shellIn(
    root,
    String.raw`
    mkdir -p one two empty 'a b/-c' becomes-file
    echo 1111 >one/same; echo 2222 >two/same; touch -r one/same two/same
    echo aaaa >rewritten; echo gone >deleted; echo x >becomes-file/x; echo x >becomes-folder
    echo odd >"$(printf 'a b/-c/#new\nline\377')"; echo odd >'#comment'
    echo link >split-1; ln split-1 split-2; echo link >linked-1; ln linked-1 one/linked-2
    ln -s /etc/passwd absolute; ln -s missing dangling; mkfifo fifo
    truncate -s 8M sparse; echo data | dd of=sparse bs=1M seek=2 conv=notrunc status=none
    for name in cleared-end cleared-start; do truncate -s 4M $name; done
    yes | head -c 4096 >>cleared-end; yes | head -c 20000 1<>cleared-start
    echo x >attributes; setfattr -n user.colour -v red attributes .
    setfacl -m u:4242:r attributes; setfacl -d -m g:4343:rx empty
    if [ "$(id -u)" = 0 ]; then chown 999:70 . one/same; chown -h 5:6 dangling
      mknod device c 1 5; setfattr -n trusted.overlay.opaque -v y empty
      setfattr -n security.capability -v 0x0100000200200000000000000000000000000000 attributes
      mkdir -m 0 closed; echo x >closed/x; chown -R 7:7 closed
    fi
    chmod 4751 one/same; chmod 2750 .`,
  )
}

/** Changes a tree of `buildTree` in the ways that a comparison of sizes and times misses. */
export function changeTree(root: string): void {
  shellIn(
    root,
    String.raw`
    rewrite() { at=$(stat -c %y -- "$1"); echo "$2" 1<>"$1"; touch -d "$at" -- "$1"; }
    rewrite rewritten bbbb; rewrite '#comment' new; rewrite "$(printf 'a b/-c/#new\nline\377')" new
    cp -p split-2 copy; mv copy split-2; rewrite split-2 knil; rewrite linked-1 knil
    mv one swap; mv two one; mv swap two
    rm -r deleted becomes-file becomes-folder; echo x >becomes-file; mkdir becomes-folder
    echo y >becomes-folder/y; ln rewritten new-link
    echo more | dd of=sparse bs=1M seek=5 conv=notrunc status=none; truncate -s 4M new-sparse
    dd if=/dev/zero of=cleared-end bs=4096 seek=1024 count=1 conv=notrunc status=none
    head -c 15000 /dev/zero 1<>cleared-start
    setfattr -n user.colour -v blue attributes; setfacl -m u:4242:rw attributes; chmod 2710 .`,
  )
}

/** Lists contents, owners, modes, times, links, holes and attributes, in a stable order. */
export const describeTree = (root: string): string[] =>
  shellIn(
    root,
    String.raw`
    find . -printf '%p %y %m %U:%G %T@ %l\n' ! -type d -printf '%p has %n links\n'
    find . -type f -size +1M -printf '%p %S\n' | awk '{ print $1, $2 < 0.1 ? "sparse" : "dense" }'
    find . -type f -exec cksum {} +
    find . ! -type l -exec getfattr -d -m - -e hex {} + | awk '/^#/ { file = $0 } { print file, $0 }'`,
  )
    .split('\n')
    .toSorted()
