// Reads the images of the local engine, which may be Docker or Podman.
import { text } from 'node:stream/consumers'
import { isJsonObject, tryParseJson, type Json } from '#mesh/base/json.ts'
import type { ImagePlatform } from '#model/responses/images.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'
import { runDocker } from './local-docker.ts'

/** What `docker image inspect` prints. `Id` is the config's digest, except with the containerd store. */
export interface LocalImage {
  readonly Id: string
  readonly RepoTags?: readonly string[] | null
  readonly Os: string
  readonly Architecture: string
  readonly Variant?: string
  readonly RootFS: { readonly Layers?: readonly string[] }
  /** The bytes of the image's files, or with the containerd store the bytes of its blobs. */
  readonly Size: number
  readonly GraphDriver?: { readonly Name: string }
  /** Only the containerd store has it, from Engine 28 on. */
  readonly Descriptor?: object
}

/** Returns the operating system and the architecture of an image. */
export const platformOf = ({ Os, Architecture }: LocalImage): ImagePlatform => ({
  os: Os,
  architecture: Architecture,
})

/**
 * Returns the flags with which `docker save` exports this platform of an image. The containerd store
 * would look for the engine's own platform, also if it has only pulled another.
 */
export const platformFlagsOf = ({ Os, Architecture, Variant, Descriptor }: LocalImage): string[] =>
  Descriptor ? [`--platform=${[Os, Architecture, Variant].filter(Boolean).join('/')}`] : []

/** Whether an image is for a platform such as `linux/arm64`. A variant, as in `linux/arm/v7`, is ignored. */
export const isForPlatform = ({ Os, Architecture }: LocalImage, platform: string): boolean =>
  `${platform}/`.startsWith(`${Os}/${Architecture}/`)

/**
 * Runs `docker image inspect` for an image of the local engine.
 *
 * @throws CommandError if the engine lacks the image, or prints something else than an image.
 */
export async function inspectLocalImage(
  io: CliIo,
  reference: string,
  flags: readonly string[] = [],
): Promise<LocalImage> {
  // Without `--format`, Docker and Podman both print a list.
  const failure = `cannot read the image ${reference}`
  const call = { args: ['image', 'inspect', ...flags, '--', reference], failure }
  const printed = tryParseJson(await runDocker(io, call, text))
  const [image] = Array.isArray(printed) ? (printed as unknown[]) : []
  if (!isLocalImage(image)) {
    throw new CommandError(exitCodes.error, {
      what: failure,
      why: '`docker image inspect` has printed no image with an id, a platform and layers',
      hint: "put Docker's command line or Podman on the PATH as `docker`",
    })
  }

  // Podman leaves out the algorithm.
  return { ...image, Id: image.Id.includes(':') ? image.Id : `sha256:${image.Id}` }
}

function isLocalImage(printed: unknown): printed is LocalImage {
  const value = printed as Json | undefined
  if (!isJsonObject(value) || !isJsonObject(value['RootFS'])) return false
  const layers = value['RootFS']['Layers'] ?? []
  if (!Array.isArray(layers)) return false
  const texts = [value['Id'], value['Os'], value['Architecture'], ...(layers as Json[])]
  return texts.every((each) => typeof each === 'string')
}

/**
 * Selects the first of `platforms` that an image has. In the containerd store, one id can hold several
 * platforms, and the engine answers for its own. Returns `image` itself if it has none of them.
 */
export async function selectPlatform(
  io: CliIo,
  image: LocalImage,
  platforms: readonly string[],
): Promise<LocalImage> {
  for (const platform of platforms) {
    if (isForPlatform(image, platform)) break
    const other = await inspectLocalImage(io, image.Id, [`--platform=${platform}`]).catch(
      () => null,
    )
    // The engine prints the id of that platform's manifest, by which no command finds the image.
    if (other !== null) return { ...other, Id: image.Id }
  }
  return image
}

/** Lists the ids of the local images that have this repository or have lost their name, newest first. */
export async function listBuilds(io: CliIo, repository: string): Promise<string[]> {
  const args = ['image', 'ls', '--all', '--no-trunc', '--format', '{{.ID}} {{.Repository}}']
  const output = await runDocker(io, { args, failure: 'cannot list the images' }, text)
  return output.split('\n').flatMap((line) => {
    const [id = '', name = ''] = line.split(' ')
    // If the engine is also a node's, the node has pulled each build as `127.0.0.1:PORT/NAME`.
    const isBuild = name === repository || name === '<none>' || name.endsWith(`/${repository}`)
    return isBuild ? [id] : []
  })
}
