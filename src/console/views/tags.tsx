/** The tags of a tree, and the forms that set, move and delete them. */
import type { Tree } from '../../client/index.ts';
import { type ActionContext, useAccess } from '../api.ts';
import { Card, type Column, Table } from '../components.tsx';
import { useConfirmations } from '../confirmations.tsx';
import { DialogButton, Field, type FieldValue, Form } from '../forms.tsx';
import { selectedVersion, VersionFields } from './version-fields.tsx';

type Tag = readonly [name: string, version: number];

const RELEASE_NOTE =
  'A version that loses its tag is retained for 24 more hours, unless the network keeps versions for less.';

export function TagsCard({ tree }: { tree: Tree }) {
  const canChange = useAccess().can('trees');
  const controls: Column<Tag> = {
    title: 'Actions',
    className: 'control number sentence',
    cell: ([name, version]) => (
      <div className="actions">
        <DialogButton title={`Move tag ${name}`} label="Move">
          {(close) => <TagForm tree={tree} moved={name} onDone={close} />}
        </DialogButton>
        <DialogButton title={`Delete tag ${name}`} label="Delete">
          {(close) => (
            <Form
              submitLabel="Delete tag"
              isDestructive
              onSubmit={({ client, signal }) => client.untagTree(tree.tree_id, name, { signal }).then(close)}
            >
              <p>
                Requests that use the tag <code>{name}</code> will fail, and v{version} can then expire. {RELEASE_NOTE}
              </p>
            </Form>
          )}
        </DialogButton>
      </div>
    ),
  };
  const add = <DialogButton title="Add tag">{(close) => <TagForm tree={tree} onDone={close} />}</DialogButton>;
  return (
    <Card title="Tags" actions={canChange && add}>
      <Table<Tag>
        empty={<p className="muted">No tags. A tag names a version and retains it, so that its root stays provable.</p>}
        rows={Object.entries(tree.tags)}
        keyOf={([name]) => name}
        columns={[
          { title: 'Tag', className: 'name', cell: ([name]) => name },
          { title: 'Version', cell: ([, version]) => `v${version}${version === tree.version ? ' (current)' : ''}` },
          ...(canChange ? [controls] : []),
        ]}
      />
    </Card>
  );
}

/** Sets a new tag, or the existing tag `moved`. */
function TagForm({ tree, moved, onDone }: { tree: Tree; moved?: string; onDone(): void }) {
  const { ask, footer } = useConfirmations();
  async function setTag({ client, signal }: ActionContext, field: FieldValue): Promise<void> {
    const name = moved ?? field('tag') ?? '';
    if (moved === undefined && Object.hasOwn(tree.tags, name)) {
      const problem = `the tag ${name} already names version ${tree.tags[name]}`;
      ask({ problem, remedy: 'choose another name, or tick the box below', answer: 'Move the tag' });
    }
    const { tag, ...at } = selectedVersion(field);
    const version = tag === undefined ? at.version : (await client.getTree(tree.tree_id, { tag, signal })).version;
    await client.tagTree(tree.tree_id, name, { ...at, version, signal });
    onDone();
  }
  return (
    <Form submitLabel={moved ? 'Move tag' : 'Add tag'} onSubmit={setTag} footer={footer}>
      {moved ? (
        <p>
          The tag <code>{moved}</code> names v{tree.tags[moved]}. Requests that use it will get the version that you
          select. {RELEASE_NOTE}
        </p>
      ) : (
        <Field
          label="Tag"
          name="tag"
          required
          maxLength={64}
          pattern="\s*[A-Za-z0-9][\w.\-]*\s*"
          hint="Letters, digits, dots, hyphens and underscores, starting with a letter or digit."
        />
      )}
      <VersionFields tree={tree} />
    </Form>
  );
}
