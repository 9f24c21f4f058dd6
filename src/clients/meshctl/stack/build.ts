// `stack deploy --build`: builds the images of a stack, and pushes them to the cluster.
import { randomBytes } from 'node:crypto'
import { finished } from 'node:stream/promises'
import { normalizeImage } from '#model/formats/image-reference.ts'
import type { ImageBuild } from '../../compose/stack/builds.ts'
import { rankPlatforms } from '../../compose/stack/platforms.ts'
import { CleanupScope } from '../image/cleanup-scope.ts'
import { runDocker } from '../image/local-docker.ts'
import { inspectLocalImage, isForPlatform, type LocalImage } from '../image/local-image.ts'
import { pushImage, type PinnedImage } from '../image/push.ts'
import { TemporaryTag } from '../image/temporary-tag.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { CliIo, Session } from '../session/session.ts'

/** The repository of the private tags. No registry can have its host name (RFC 6761, section 6.4). */
const privateRepository = 'meshctl.invalid/build'

/**
 * Builds images with `docker build`, and pushes them to the cluster only after every build has
 * succeeded.
 *
 * Another deploy on the same engine may move an image's name at any time. So each build also gets a
 * private tag, by which meshctl learns its id, and later builds find their base. `--iidfile` would not
 * do: the containerd store deletes an image that loses its last name, buildx may write an id that this
 * store does not know, and BuildKit takes no id as a base.
 * See `test/findings/docker-build-deletes-previous-image.sh` and
 * `test/findings/docker-buildx-iidfile-unknown-id.sh`.
 *
 * @param builds - With each base before the builds that use it.
 * @returns The images by their normalized names.
 */
export async function buildAndPush(
  session: Session,
  builds: readonly ImageBuild[],
  { isQuiet }: { readonly isQuiet: boolean },
): Promise<ReadonlyMap<string, PinnedImage>> {
  const { io, client } = session
  const nodes = (await client.call('GET /nodes')).map(({ Description }) => Description)

  await using scope = new CleanupScope()
  const deployId = randomBytes(8).toString('hex')
  const privateTagOf = (image: string): string =>
    `${privateRepository}:${deployId}-${builds.findIndex((it) => normalizeImage(it.image) === image)}`

  const built = new Map<string, LocalImage>()
  for (const build of builds) {
    const name = normalizeImage(build.image)
    const [platform] = rankPlatforms(build.platforms, nodes)
    if (!isQuiet) io.out(`building ${build.image}${platform ? ` for ${platform}` : ''}\n`)

    const flags = [
      ...(platform ? [`--platform=${platform}`] : []),
      `--tag=${privateTagOf(name)}`,
      ...build.bases.map(
        ({ context, image }) => `--build-context=${context}=docker-image://${privateTagOf(image)}`,
      ),
    ]
    await runBuild(io, build, flags, isQuiet)
    new TemporaryTag(io, scope).adopt(privateTagOf(name))

    const image = await inspectLocalImage(io, privateTagOf(name))
    checkPlatform(build, image, rankPlatforms([], nodes), platform)
    built.set(name, image)
  }

  const pushed = new Map<string, PinnedImage>()
  for (const [name, image] of built) {
    pushed.set(name, await pushImage(session, name, image, { isQuiet }))
  }
  return pushed
}

async function runBuild(
  io: CliIo,
  { image, args, bases, input, env }: ImageBuild,
  flags: readonly string[],
  isQuiet: boolean,
): Promise<void> {
  // A builder in a container keeps its result to itself unless it is told otherwise.
  const hasOtherBuilder = Boolean(io.env['BUILDX_BUILDER'])
  const load = hasOtherBuilder ? ['--load'] : []
  const baseHint = hasOtherBuilder
    ? `a builder in a container cannot read the base ${bases[0]?.image} from the engine; unset BUILDX_BUILDER`
    : 'if docker does not know --build-context, install its buildx plugin, which a build with a base needs'

  const call = {
    args: ['build', ...load, ...flags, ...args],
    input,
    // In its default format, Podman would drop the Dockerfile's HEALTHCHECK.
    env: { ...env, BUILDAH_FORMAT: 'docker' },
    failure: `the build of ${image} has failed`,
    ...(bases.length > 0 && { hint: baseHint }),
    isVerbose: !isQuiet,
  }
  await runDocker(io, call, (output) =>
    finished(
      output.setEncoding('utf8').on('data', (text: string) => isQuiet || io.err(text, 'raw')),
    ),
  )
}

/**
 * Checks that a builder has not ignored `--platform`, as Docker 20.10 does for a local base image.
 * The manager would refuse the image too, but would advise the flag that the build already had.
 *
 * @throws CommandError if the image has neither the requested platform nor that of any node.
 */
function checkPlatform(
  build: ImageBuild,
  image: LocalImage,
  nodePlatforms: readonly string[],
  requested: string | undefined,
): void {
  if (requested === undefined || nodePlatforms.length === 0) return
  if ([requested, ...nodePlatforms].some((platform) => isForPlatform(image, platform))) return

  const actual = `${image.Os}/${image.Architecture}`
  throw new CommandError(exitCodes.error, {
    what: `image ${build.image} is for ${actual}, and no node can run it`,
    why: `the build was for ${requested}, so its base image is probably for ${actual}`,
    hint: `get the image of the Dockerfile's last FROM for ${requested}, as with \`docker pull --platform ${requested} IMAGE\``,
  })
}
