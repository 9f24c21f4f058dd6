// Packs a release as a tarball and as a Debian package.

import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
} from 'node:fs'
import { basename, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { aptSourceOf, debianVersionOf } from '#clients/meshctl/provision/apt-source.ts'
import { completionScripts } from '#platform/completion/completion-command.ts'
import { hostPrograms } from '#node/network/host-command.ts'
import { transparentMark } from '#wire/tables/route-table.ts'
import { lockFile, productRoot, type ReleaseSource } from '#platform/runtime/paths.ts'
import { lacks, run } from './build-tools.ts'
import { manPage, manSections, programNames } from './command-pages.ts'
import { nodePath, readSourceFile, writeTreeFile } from './release.ts'

/** The systemd units. Only the first is enabled by an installation. */
const units = ['meshd.service', 'meshd-routes.service']

/** By Debian's name: the npm package with the pinned Node, and the GNU triplet. */
const architectures = {
  amd64: { cpu: 'x64', triplet: 'x86_64-linux-gnu' },
  arm64: { cpu: 'arm64', triplet: 'aarch64-linux-gnu' },
} as const

/** Debian's name of an architecture. */
export type Architecture = keyof typeof architectures

/** The architectures of a published release. */
export const allArchitectures = Object.keys(architectures) as readonly Architecture[]

/** Who publishes a release, and where. */
export interface ReleasePublisher {
  /** `Name <address>`. */
  readonly maintainer: string
  readonly source: ReleaseSource
}

/** What every archive is made from. */
export interface ArchiveInputs {
  /** A result of `buildRelease` without Node. It is not changed. */
  readonly release: string
  readonly version: string
  /** Absent in a build for the user's own machines. */
  readonly publisher?: ReleasePublisher
  /** A temporary folder, which the caller removes. */
  readonly workDir: string
  readonly outDir: string
  /** False stores the files as they are, which is much faster. */
  readonly isCompressed: boolean
}

const template = (name: string): string => readSourceFile(`tools/packaging/files/${name}`)

/** The architecture of this machine. */
export const hostArchitecture: Architecture = process.arch === 'arm64' ? 'arm64' : 'amd64'

/** Where Debian's `libatomic1` has the library, or for another architecture its cross package. */
function libatomicPath(architecture: Architecture): string {
  const { triplet } = architectures[architecture]
  const native = `/usr/lib/${triplet}/libatomic.so.1`
  return existsSync(native) ? native : `/usr/${triplet}/lib/libatomic.so.1`
}

/** Returns the Debian packages that a build needs and this machine lacks. */
export function missingPackages(
  formats: readonly string[],
  targets: readonly Architecture[],
): string[] {
  const missing = formats.includes('deb') && lacks('dpkg-deb') ? ['dpkg'] : []
  if (!formats.includes('tar')) return missing
  if (lacks('patchelf')) missing.push('patchelf')
  for (const target of targets.filter((each) => !existsSync(libatomicPath(each)))) {
    missing.push(target === hostArchitecture ? 'libatomic1' : `libatomic1-${target}-cross`)
  }
  return missing
}

/**
 * Returns the folder of the npm package with the pinned Node. That of another architecture is
 * downloaded, and checked against the lock file of a checkout.
 */
async function nodePackage(architecture: Architecture, workDir: string): Promise<string> {
  const name = `node-linux-${architectures[architecture].cpu}`
  const folder = join(workDir, name)
  const present = [join(productRoot, 'node_modules', name), folder].find(existsSync)
  if (present !== undefined) return present
  const { optionalDependencies } = JSON.parse(readSourceFile('package.json')) as {
    optionalDependencies: Record<string, string>
  }
  const output = await run(
    'npm',
    ['pack', '--json', '--prefer-offline', `${name}@${optionalDependencies[name]}`],
    workDir,
  )
  const [packed] = JSON.parse(output) as [{ filename: string; integrity: string }]
  if (lockFile !== null && packed.integrity !== lockedIntegrityOf(name, lockFile)) {
    throw new Error(`the checksum of ${name} is not the one in package-lock.json`)
  }
  mkdirSync(folder)
  await run('tar', ['-xzf', packed.filename, '-C', folder, '--strip-components=1'], workDir)
  return folder
}

function lockedIntegrityOf(name: string, path: string): string | undefined {
  const { packages } = JSON.parse(readFileSync(path, 'utf8')) as {
    packages: Record<string, { integrity: string }>
  }
  return packages[`node_modules/${name}`]?.integrity
}

/** Writes man pages and completion scripts below a `share` folder, where Debian has them. */
function writeShared(share: string, version: string): void {
  const write = (path: string, text: string | Buffer): void =>
    writeTreeFile(join(share, path), text)
  for (const name of programNames) {
    const section = manSections[name]
    write(`man/man${section}/${name}.${section}.gz`, gzipSync(manPage(name, version), { level: 9 }))
    write(`bash-completion/completions/${name}`, completionScripts.bash(name))
    write(`zsh/vendor-completions/_${name}`, completionScripts.zsh(name))
    write(`fish/vendor_completions.d/${name}.fish`, completionScripts.fish(name))
  }
}

/** By template, where the firewalls look for it. */
const firewallProfiles = {
  'ufw-profile': 'etc/ufw/applications.d/meshd',
  'firewalld-service.xml': 'usr/lib/firewalld/services/meshd.xml',
  'firewalld-zone.xml': 'usr/lib/firewalld/zones/meshd-bridges.xml',
}

/** False for the password file that the example stack's instructions create. */
const isDocument = (path: string): boolean => basename(path) !== 'db_password.txt'

/** Copies the documents for users into a folder, with the paths that they have in the checkout. */
export function copyDocuments(folder: string): void {
  for (const path of ['README.md', 'SECURITY.md', 'docs']) {
    cpSync(join(productRoot, path), join(folder, path), { recursive: true, filter: isDocument })
  }
}

/**
 * Builds `meshd-VERSION-linux-ARCH.tar.gz`, and returns its path.
 *
 * Node needs libatomic, which minimal systems lack. So the tarball has the one of the build
 * machine, and its Node is patched to look in its own folder.
 */
export async function buildTarball(
  { release, version, workDir, outDir, isCompressed }: ArchiveInputs,
  architecture: Architecture,
): Promise<string> {
  const name = `meshd-${version}-linux-${architecture}`
  const root = join(workDir, name)
  const node = await nodePackage(architecture, workDir)
  cpSync(release, root, { recursive: true })
  writeTreeFile(join(root, 'libexec/libatomic.so.1'), readFileSync(libatomicPath(architecture)))
  cpSync('/usr/share/doc/libatomic1/copyright', join(root, 'libexec/LICENSE.libatomic'))
  cpSync(join(node, 'LICENSE'), join(root, 'libexec/LICENSE.node'))
  cpSync(join(node, 'bin/node'), join(root, nodePath))
  await run('patchelf', ['--set-rpath', '$ORIGIN', join(root, nodePath)])
  writeShared(join(root, 'share'), version)
  copyDocuments(root)
  writeTreeFile(join(root, 'share/config.yaml'), template('config.yaml'))
  writeTreeFile(join(root, 'share/logrotate.d/meshd'), template('logrotate'))
  for (const [name, path] of Object.entries(firewallProfiles)) {
    writeTreeFile(join(root, 'share', path.replace(/^etc|^usr\/lib/, '')), template(name))
  }
  for (const unit of units) {
    writeTreeFile(join(root, 'share', unit), template(unit).replace('/usr/bin/', '/usr/local/bin/'))
  }
  const archive = join(outDir, `${name}.tar${isCompressed ? '.gz' : ''}`)
  const flags = ['--owner=0', '--group=0', '--mode=u=rwX,go=rX', '--sort=name', '--auto-compress']
  await run('tar', [...flags, '-cf', archive, name], workDir)
  rmSync(root, { recursive: true })
  return archive
}

/**
 * Returns the files with which apt finds a version's patch releases, by path. Both are in `/etc`, because
 * `apt remove` keeps the source, and `apt update` would fail without its key.
 */
function aptFilesOf({ url, key }: ReleaseSource, version: string): Record<string, string> {
  const keyPath = '/etc/apt/keyrings/meshd.asc'
  return {
    [keyPath]: key,
    '/etc/apt/sources.list.d/meshd.sources': aptSourceOf(url, version, keyPath),
  }
}

/** Returns the name of a Debian package. It keeps a hyphen, so that `VERSION` in the guides is the same for every package. */
export const debNameOf = (version: string, architecture: Architecture): string =>
  `meshd_${version}_${architecture}.deb`

/** Builds `meshd_VERSION_ARCH.deb`, and returns its path. */
export async function buildDeb(
  { release, version, publisher, workDir, outDir, isCompressed }: ArchiveInputs,
  architecture: Architecture,
): Promise<string> {
  const archive = join(outDir, debNameOf(version, architecture))
  const root = join(workDir, basename(archive, '.deb'))
  const write = (path: string, text: string): void => writeTreeFile(join(root, path), text)
  const expand = (name: string): string =>
    template(name)
      .replaceAll('@VERSION@', version)
      .replaceAll('@MARK@', `0x${transparentMark.toString(16)}`)
  const node = await nodePackage(architecture, workDir)
  const current = join(root, 'usr/lib/meshd/current')
  const documents = join(root, 'usr/share/doc/meshd')
  cpSync(release, current, { recursive: true })
  cpSync(join(node, 'bin/node'), join(current, nodePath))
  cpSync(join(node, 'LICENSE'), join(current, 'libexec/LICENSE.node'))
  copyDocuments(documents)
  renameSync(join(current, 'LICENSE'), join(documents, 'copyright'))
  writeShared(join(root, 'usr/share'), version)
  for (const name of programNames) {
    write(`usr/bin/${name}`, expand('launcher').replace('@PROGRAM@', name))
  }
  for (const unit of units) write(`lib/systemd/system/${unit}`, template(unit))
  // postinst copies it to /etc. If it were a conffile, each new text would make dpkg stop the upgrade of a
  // node that has settings, and ask which file to keep.
  write('usr/share/meshd/config.yaml', template('config.yaml'))
  mkdirSync(join(root, 'etc/meshd'), { recursive: true })
  write('etc/logrotate.d/meshd', template('logrotate'))
  for (const [name, path] of Object.entries(firewallProfiles)) write(path, template(name))
  const aptFiles = publisher ? aptFilesOf(publisher.source, version) : {}
  for (const [path, text] of Object.entries(aptFiles)) write(path, text)

  const bytes = globSync('**', { cwd: root }).map((path) => statSync(join(root, path)).size)
  const depends = [
    'libc6 (>= 2.28)',
    'libstdc++6',
    'libgcc-s1',
    'libatomic1',
    // Nettle. A system that has only a later version must still be able to install meshd.
    'libhogweed6t64 | libhogweed6 | libhogweed7',
    ...Object.values(hostPrograms),
    'rsync (>= 3.1.3)',
    'passwd',
    'init-system-helpers (>= 1.52)',
  ]
  // Without the certificates, `apt update` only warns, and the node never gets a fix.
  if (publisher?.source.url.startsWith('https:')) depends.push('ca-certificates')
  const homepage = publisher ? `Homepage: ${publisher.source.url}/\n` : ''
  write(
    'DEBIAN/control',
    `Package: meshd
Version: ${debianVersionOf(version)}
Architecture: ${architecture}
Maintainer: ${publisher?.maintainer ?? 'The meshd authors <meshd@localhost>'}
Installed-Size: ${Math.ceil(bytes.reduce((sum, size) => sum + size, 0) / 1024)}
Depends: ${depends.join(', ')}
Recommends: docker-ce | docker.io | moby-engine, restic, rclone, logrotate
Suggests: bash-completion, openssh-client
Section: admin
Priority: optional
${homepage}Description: container orchestrator for Docker Swarm users
 meshd runs services on a cluster of Docker hosts, and serves their published
 ports on every node through its own TCP, UDP and HTTP ingress. It is operated
 with meshctl or with the docker CLI.
`,
  )
  const conffiles = [
    '/etc/logrotate.d/meshd',
    `/${firewallProfiles['ufw-profile']}`,
    ...Object.keys(aptFiles),
  ]
  write('DEBIAN/conffiles', `${conffiles.join('\n')}\n`)
  for (const name of ['preinst', 'postinst', 'prerm', 'postrm']) {
    write(`DEBIAN/${name}`, expand(name))
  }
  // A copy has the mode of its source, which depends on the umask of the checkout.
  await run('chmod', ['-R', 'u=rwX,go=rX', root])
  const compression = isCompressed ? '-Zxz' : '-Znone'
  await run('dpkg-deb', ['--root-owner-group', compression, '--build', root, archive])
  rmSync(root, { recursive: true })
  return archive
}
