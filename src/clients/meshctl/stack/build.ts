// `stack deploy --build`: builds the images of a stack, and pushes them to the cluster.
import { finished } from 'node:stream/promises'
import { choosePlatform, type ImageBuild } from '../../compose/stack/builds.ts'
import { runDocker } from '../image/local-docker.ts'
import { pushImage, type PinnedImage } from '../image/push.ts'
import type { Session } from '../session/session.ts'
import { normalizeImage } from '#model/formats/image-reference.ts'

/**
 * Builds images with `docker build`, and pushes them to the cluster only after every build has
 * succeeded.
 *
 * @returns The images by their normalized names.
 */
export async function buildAndPush(
  session: Session,
  builds: readonly ImageBuild[],
  { isQuiet }: { readonly isQuiet: boolean },
): Promise<ReadonlyMap<string, PinnedImage>> {
  const { io, client } = session
  const descriptions = (await client.call('GET /nodes')).map(({ Description }) => Description)
  // A builder in a container keeps its result to itself unless it is told otherwise.
  const load = io.env['BUILDX_BUILDER'] ? ['--load'] : []

  for (const { image, args, platforms, input, env } of builds) {
    const platform = choosePlatform(platforms, descriptions)
    if (!isQuiet) io.out(`building ${image}${platform === null ? '' : ` for ${platform}`}\n`)
    const flags = [...load, ...(platform === null ? [] : [`--platform=${platform}`])]
    const call = {
      args: ['build', ...flags, ...args],
      failure: `the build of ${image} has failed`,
      isVerbose: !isQuiet,
    }
    await runDocker(io, { ...call, input, env }, (output) =>
      finished(
        output.setEncoding('utf8').on('data', (text: string) => isQuiet || io.err(text, 'raw')),
      ),
    )
  }

  const pushed = new Map<string, PinnedImage>()
  for (const { image } of builds) {
    pushed.set(normalizeImage(image), await pushImage(session, image, { isQuiet }))
  }
  return pushed
}
