"""Stores a tree, proves one of its leaves and reads an error. README.md shows how to generate zkraft_client."""

import os
import sys

from zkraft_client import Client
from zkraft_client.api.tasks import get_task, submit_merkle_task
from zkraft_client.api.trees import append_leaves, create_tree
from zkraft_client.models import AppendLeavesBody, CompletedTask, ErrorResponse, MerkleBody, NewTree, UnfinishedTask

key = os.environ.get("ZKRAFT_API_KEY")
client = Client(
    base_url=os.environ.get("ZKRAFT_URL", "http://127.0.0.1:8080"),
    headers={"Authorization": f"Bearer {key}"} if key else {},
    raise_on_unexpected_status=True,
)


def checked(result):
    """Returns the result of a call, or exits if the gateway responded with an error."""
    if isinstance(result, ErrorResponse):
        sys.exit(f"{result.code}: {result.error}")
    return result


tree = checked(create_tree.sync(client=client, body=NewTree(depth=8)))
tree_id = str(tree.tree_id)
tree = checked(append_leaves.sync(tree_id, client=client, body=AppendLeavesBody(leaves=["11", "22", "33"])))

submitted = checked(submit_merkle_task.sync(client=client, body=MerkleBody(tree_id=tree_id, leaf_index=1)))
while isinstance(task := checked(get_task.sync(str(submitted.task_id), client=client, wait="20s")), UnfinishedTask):
    pass
if not isinstance(task, CompletedTask):
    sys.exit(f"Task {task.task_id} has the status {task.status}: {task.error}")
print("Root of the tree: ", tree.root)
print("Root in the proof:", task.public_signals[0])
print("Proof in snarkjs format:", task.proof.to_dict())

error = submit_merkle_task.sync(client=client, body=MerkleBody(tree_id=tree_id, leaf_index=7))
print("Leaf 7 does not exist:", error.code)
