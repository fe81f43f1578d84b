"""OpenCV, which pickles nothing. Values are saved by their fields, and tools by the calls that made them."""

from __future__ import annotations

import functools
from typing import Any

from reitos.adapters import Adapter, Unsaveable
from reitos.state.objects import call_journal, native_properties
from reitos.wording.stored_reasons import stored_reason

adapter = Adapter("cv2", tested="5.1")
TOOLS = adapter.patch("cv2.VideoCapture, and the factories and setters of detectors, matchers and networks",
                      "Records the calls that make and configure these objects, which have no export.")

# Their results depend only on their settings. Each has NAME_create() and NAME.create().
STATELESS = ("SIFT", "ORB", "AKAZE", "KAZE", "BRISK", "MSER", "FastFeatureDetector", "AgastFeatureDetector",
             "GFTTDetector", "SimpleBlobDetector", "StereoBM", "StereoSGBM", "FarnebackOpticalFlow",
             "SparsePyrLKOpticalFlow")
NET_READERS = ["dnn.readNet", *(f"dnn.readNetFrom{of}" for of in ("ONNX", "Caffe", "Darknet", "Tensorflow"))]

adapter.reducer("cv2.RotatedRect")(native_properties.reduce_record)


@adapter.reducer("cv2.SimpleBlobDetector.Params")
def reduce_blob_settings(settings: Any) -> tuple[Any, ...]:
    return make_blob_settings, (native_properties.read(settings),)


def make_blob_settings(properties: dict[str, Any]) -> object:
    import cv2
    return native_properties.default_with(cv2.SimpleBlobDetector_Params, properties)


@adapter.reducer("cv2.KeyPoint")
def reduce_key_point(point: Any) -> tuple[Any, ...]:
    return type(point), (*point.pt, point.size, point.angle, point.response, point.octave, point.class_id)


@adapter.reducer("cv2.DMatch")
def reduce_match(match: Any) -> tuple[Any, ...]:
    return type(match), (match.queryIdx, match.trainIdx, match.imgIdx, match.distance)


@adapter.reducer("cv2.VideoWriter")
def reduce_writer(writer: Any) -> tuple[Any, ...]:
    if writer.isOpened():
        raise Unsaveable(stored_reason("unsaved-video-writer"))
    return type(writer), ()


def reduce_capture(capture: Any) -> tuple[Any, ...]:
    import cv2
    if not capture.isOpened():
        return type(capture), ()
    return *call_journal.reduce(capture)[:2], (capture.get(cv2.CAP_PROP_POS_FRAMES),), None, None, advance


def advance(capture: Any, state: tuple[float]) -> None:
    """Decodes from the notebook's last seek, because seeking is inexact in many formats."""
    import cv2
    for _ in range(int(state[0] - capture.get(cv2.CAP_PROP_POS_FRAMES))):
        if not capture.grab():
            break
    if capture.get(cv2.CAP_PROP_POS_FRAMES) != state[0]:
        raise ValueError(f"the video cannot be read up to frame {state[0]:.0f}")


def is_source(function: str, position: object, value: object) -> bool:
    """A camera or a stream is not opened again."""
    return not function.startswith("set") and position in (0, "filename", "index")


def is_network_file(function: str, position: object, value: object) -> bool:
    return function.startswith("dnn.") and type(value) is str and "." in value  # not the name of a framework


@adapter.on_import("cv2")
def record_tools(cv2: Any) -> None:
    watch = functools.partial(call_journal.watch, TOOLS, cv2)
    for name in STATELESS:
        watch(name, (f"{name}_create", f"{name}.create"), spoils="read")
    watch("CLAHE", ("createCLAHE",), spoils="read")
    watch("BFMatcher", ("BFMatcher", "BFMatcher_create", "BFMatcher.create"), repeats="add|clear|set.*",
          spoils="read")
    # Its own index is built with random numbers.
    watch("FlannBasedMatcher", ("FlannBasedMatcher", "FlannBasedMatcher_create", "FlannBasedMatcher.create"),
          spoils="add|read")
    watch("CascadeClassifier", repeats="load", spoils="read", freeze=call_journal.with_inputs(is_source))
    watch("HOGDescriptor", spoils="load")
    watch("dnn_Net", NET_READERS, repeats="set.*|enable.*", spoils="add.*|connect|register.*",
          freeze=call_journal.with_inputs(is_network_file))
    watch("VideoCapture", repeats="open|set.*", freeze=call_journal.with_inputs(is_source),
          reducer=reduce_capture)
