"""Stores a list of addresses and amounts as a tree, and gets verified proofs for the named members. See README.md."""

import argparse
import base64
import collections
import contextlib
import csv
import hmac
import http.client
import http.server
import json
import os
import secrets
import sys
import time
import urllib.error
import urllib.request
import uuid
from pathlib import Path

import groth16

URL = os.environ.get("ZKRAFT_URL", "http://127.0.0.1:8080").rstrip("/")
API_KEY = os.environ.get("ZKRAFT_API_KEY")
APPEND_ROWS = 10_000
BATCH_ITEMS = 1_000
RETRY_SECONDS = 300
EVENT_AGE_MAX_SECONDS = 300
EVENT_BYTES_MAX = 65_536


class ApiError(Exception):
    """An error response. A program reads `code` and `details`; the message is for people."""

    def __init__(self, status, text):
        try:
            body = json.loads(text)
        except ValueError:  # The response is from a proxy.
            body = {}
        self.code = body.get("code", f"HTTP {status}")
        self.details = body.get("details", {})
        is_full_quota = self.code in ("storage_quota_exceeded", "proof_quota_exceeded")
        self.is_transient = status in (408, 429, 502, 503, 504) and not is_full_quota
        super().__init__("; ".join(filter(None, [self.code, body.get("error"), body.get("remedy")])))


def send(request):
    try:
        return urllib.request.urlopen(request, timeout=60)
    except urllib.error.HTTPError as response:
        return response


def call(method, path, body=None):
    """Returns the JSON response to a request, and retries transient failures. Raises ApiError or OSError."""
    request = urllib.request.Request(URL + path, method=method)
    if API_KEY:
        request.add_unredirected_header("Authorization", f"Bearer {API_KEY}")
    if body is not None:
        request.data = json.dumps(body).encode()
        request.add_header("Content-Type", "application/json")
        # All attempts have the same key, so the request takes effect once even if a response is lost.
        request.add_header("Idempotency-Key", str(uuid.uuid4()))
    deadline = time.monotonic() + RETRY_SECONDS
    backoff = 0.25
    while True:
        try:
            with send(request) as response:
                text = response.read()
        except (OSError, http.client.HTTPException) as cause:
            error = ConnectionError(f"no response from {URL}: {cause}")
            delay = backoff
        else:
            if response.status < 300:
                return json.loads(text)
            error = ApiError(response.status, text)
            if not error.is_transient:
                raise error
            retry_after = response.headers.get("Retry-After", "")
            delay = int(retry_after) if retry_after.isdigit() else backoff
        if time.monotonic() + delay > deadline:
            raise error
        print(f"Retrying in {delay} s: {error}", file=sys.stderr)
        time.sleep(delay)
        backoff = min(2 * backoff, 10)


def is_authentic(secret, headers, body):
    """Checks the timestamp and the signature of a delivery, as the Standard Webhooks specification describes."""
    timestamp = headers.get("webhook-timestamp", "")
    if not timestamp.isdecimal() or abs(int(time.time()) - int(timestamp)) > EVENT_AGE_MAX_SECONDS:
        return False
    key = base64.b64decode(secret.removeprefix("whsec_"))
    signed = f"{headers.get('webhook-id')}.{timestamp}.".encode() + body
    expected = b"v1," + base64.b64encode(hmac.digest(key, signed, "sha256"))
    # While a secret is rotated, the header has two signatures.
    return any(hmac.compare_digest(given.encode(), expected) for given in headers.get("webhook-signature", "").split())


class EventHandler(http.server.BaseHTTPRequestHandler):
    timeout = 5

    def do_POST(self):
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length) if 0 <= length <= EVENT_BYTES_MAX else b""
        if not is_authentic(self.server.secret, self.headers, body):
            self.send_error(401)
            return
        event = json.loads(body)
        # An event can arrive twice. Recording it again changes nothing.
        self.server.events[event["data"].get("task_id")] = event["type"]
        self.send_response(204)
        self.end_headers()

    def log_request(self, *_):
        pass


@contextlib.contextmanager
def webhook(host):
    """Yields a server that receives the events of batches, or None if the gateway would not deliver them."""
    with http.server.HTTPServer((host, 0), EventHandler) as server:
        types = ["batch.completed", "batch.failed", "batch.cancelled"]
        # This receiver has no TLS, so use it only on a private network.
        settings = {"url": f"http://{host}:{server.server_port}/", "event_types": types, "allow_plaintext": True}
        created = call("POST", "/api/v1/webhooks", settings)
        server.secret = created["secret"]
        server.events = {}
        server.timeout = 30
        try:
            if "warning" in created:
                print(f"Polling instead of using the webhook: {created['warning']}", file=sys.stderr)
            yield None if "warning" in created else server
        finally:
            try:
                call("DELETE", f"/api/v1/webhooks/{created['webhook_id']}")
            except ApiError as error:
                if error.code != "webhook_not_found":  # Otherwise, an earlier attempt has deleted it.
                    raise


def wait_for_event(server, task_id):
    """Waits until a batch has finished. A firewall can block deliveries, so this also reads the status between them."""
    while True:
        server.handle_request()
        if task_id in server.events:
            print("Signed event:", server.events[task_id])
            return
        if call("GET", f"/api/v1/tasks/{task_id}")["status"] in ("completed", "failed", "cancelled"):
            print("The batch has finished, but its event has not arrived.", file=sys.stderr)
            return


def read_rows(path):
    # Amounts stay strings, because many JSON parsers round large numbers.
    with open(path, newline="", encoding="utf-8-sig") as file:
        reader = csv.DictReader(file, restval="")
        if not {"address", "amount"} <= set(reader.fieldnames or []):
            sys.exit(f"{path} needs a header with the columns address and amount.")
        rows = [[row["address"].strip(), row["amount"].strip()] for row in reader]
    # The addresses keep their case, so that the gateway can check their EIP-55 checksums.
    for address, count in collections.Counter(address.lower() for address, _ in rows).items():
        if count > 1:
            sys.exit(f"{path} has {count} rows for {address}. Combine them into one.")
    return rows


def append_rows(tree, rows):
    """Returns the changed tree, and the leaf of each address: Poseidon(address, amount), which the gateway computes."""
    leaves = {}
    for start in range(0, len(rows), APPEND_ROWS):
        part = rows[start : start + APPEND_ROWS]
        tree = call("POST", f"/api/v1/trees/{tree['tree_id']}/leaves", {"rows": part, "expected_root": tree["root"]})
        leaves.update(zip((address.lower() for address, _ in part), tree["leaves"]))
    return tree, leaves


def submit(tree_id, root, items):
    """Submits `items`, a dict by address, without those that are rejected. Returns the batch's ID and its items."""
    while items:
        try:
            body = {"tree_id": tree_id, "root": root, "items": list(items.values())}
            return call("POST", "/api/v1/tasks/merkle", body)["task_id"], items
        except ApiError as error:
            if not error.details.get("rejected_items"):
                raise
            addresses = list(items)
            codes = {addresses[item["position"]]: item["code"] for item in error.details["rejected_items"]}
            for address, code in codes.items():
                print(f"{address}: rejected ({code})")
            items = {address: item for address, item in items.items() if address not in codes}
    return None, items


def results_of(task_id):
    """Yields the results of a batch in request order, and waits for those that are unfinished."""
    after = ""
    while True:
        page = call("GET", f"/api/v1/tasks/{task_id}/results?wait=20s{after}")
        yield from page["results"]
        if "next_after" not in page:
            return
        after = f"&after={page['next_after']}"


def prove_batch(tree_id, root, items, server, key_path):
    """Yields each verified result with its address. Exits if the network returns a wrong proof."""
    task_id, items = submit(tree_id, root, items)
    if task_id is None:
        return
    if server:
        wait_for_event(server, task_id)
    if not key_path.exists():
        key_url = call("GET", f"/api/v1/tasks/{task_id}")["verification_key_url"]
        key_path.write_text(json.dumps(call("GET", key_url)))
    key = json.loads(key_path.read_text())
    for (address, item), result in zip(items.items(), results_of(task_id)):
        if result["status"] != "completed":
            print(f"{address}: {result['status']} ({result.get('code')})")
            continue
        if result["public_signals"] != [root, item["external_hash"]]:
            sys.exit(f"{address}: the proof is for another root or external hash.")
        if not groth16.verify(key, result["proof"], result["public_signals"]):
            sys.exit(f"{address}: the proof does not verify with {key_path}. For another network or depth, change --out.")
        print(f"{address}: verified")
        yield {"address": address, "proof": result["proof"], "public_signals": result["public_signals"]}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("list", help="CSV file with the columns address and amount")
    parser.add_argument("members", nargs="+", type=str.lower, help="addresses to prove")
    parser.add_argument("--later", help="CSV file to append before proving; the proofs are for the root without it")
    parser.add_argument("--webhook", metavar="HOST", help="receive events at this address of this machine, without TLS")
    parser.add_argument("--out", type=Path, default="python-proofs", help="output directory (default: %(default)s)")
    args = parser.parse_args()
    results_path = args.out / "results.jsonl"
    if results_path.exists() and results_path.stat().st_size > 0:
        sys.exit(f"{results_path} holds earlier proofs. Choose another directory with --out.")
    rows = read_rows(args.list)
    later_rows = read_rows(args.later) if args.later else []
    members = list(dict.fromkeys(args.members))
    unknown = set(members) - {address.lower() for address, _ in rows + later_rows}
    if unknown:
        sys.exit(f"No file has a row for {', '.join(sorted(unknown))}.")

    depth = next(depth for depth in (8, 16, 20, 32) if len(rows) + len(later_rows) <= 2**depth)
    tree, leaves = append_rows(call("POST", "/api/v1/trees", {"depth": depth}), rows)
    root = tree["root"]  # An application would give this root to its verifier, such as a contract.
    call("PUT", f"/api/v1/trees/{tree['tree_id']}/tags/published", {"root": root})  # A tagged version never expires.
    tree, later_leaves = append_rows(tree, later_rows)
    leaves = later_leaves | leaves
    print(f"Tree: {tree['tree_id']}\nRoot of the list: {root}\nCurrent root: {tree['root']}")

    args.out.mkdir(parents=True, exist_ok=True)
    results_path.touch(mode=0o600)  # The file links each proof to its address.
    verified = 0
    receiver = webhook(args.webhook) if args.webhook else contextlib.nullcontext()
    with receiver as server, open(results_path, "a") as file:
        for start in range(0, len(members), BATCH_ITEMS):
            # The external hash is public and binds a proof to one use. Here it is a random challenge.
            items = {
                address: {"leaf": leaves[address], "external_hash": str(secrets.randbits(248))}
                for address in members[start : start + BATCH_ITEMS]
            }
            for result in prove_batch(tree["tree_id"], root, items, server, args.out / "verification_key.json"):
                print(json.dumps(result), file=file)
                verified += 1
    print(f"{verified} of {len(members)} members have a verified proof in {file.name}.")
    return 0 if verified == len(members) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (ApiError, OSError) as failure:
        sys.exit(str(failure))
